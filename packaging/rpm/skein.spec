# The files are complete when rpmbuild sees them: it must not strip them or derive dependencies from the bundled libraries.
%global __os_install_post %{nil}
%global _build_id_links none
%global _binary_payload w3.zstdio

Name: skein
Version: @VERSION@
Release: 1
Summary: Container engine with Docker's swarm mode and overlay networks
License: Apache-2.0 and others
AutoReqProv: no
Requires: libc.so.6(GLIBC_2.34)(64bit), libstdc++.so.6()(64bit), libseccomp.so.2()(64bit), libcap.so.2()(64bit)
Requires: libatomic.so.1()(64bit), libsystemd.so.0()(64bit), ca-certificates, findutils, tar, /usr/bin/mount, /usr/bin/unshare, /usr/sbin/groupadd
Recommends: procps-ng, logrotate, git-core

%description
Skein runs containers behind the Docker Engine API. You keep the docker
command line, your Compose files and your SDKs. Its hosts speak the protocols
of Docker's swarm mode, and "skein show" and "skein trace" explain the
state of the network.

%install
cp -al %{tree}/. %{buildroot}

%pre
@LIFECYCLE@
keep_unit

%post
set -e
@LIFECYCLE@
switch_release
if [ -n "$before" ]; then finish_upgrade "install the package again with: rpm -U --force"; else finish_installation; fi

%preun
set -e
# An upgrade stops nothing.
[ "$1" = 0 ] || exit 0
@LIFECYCLE@
stop_everything
systemctl --quiet disable skeind.service || true

%postun
set -e
[ "$1" = 0 ] || exit 0
@LIFECYCLE@
remove_releases

%triggerun -- docker-ce, docker, moby-engine
# $2 is the number of that package's versions that remain.
[ "$2" != 0 ] || /usr/lib/skein/current/bin/docker-unit-hooks before-packages --removal || true

%triggerpostun -- docker-ce, docker-ce-cli, docker, moby-engine, moby-cli, podman-docker
@LIFECYCLE@
[ -e $lib/current ] || exit 0
offer_docker
$lib/current/bin/docker-unit-hooks after-packages || true

%files
%defattr(-,root,root,-)
/usr/bin/skein
/usr/bin/skeind
/usr/lib/skein
/usr/lib/systemd/system/skeind.service
/usr/lib/systemd/system/skeind.service.d
/usr/share/bash-completion/completions/skein
/usr/share/doc/skein
/usr/share/man/man1/skein.1.gz
/usr/share/man/man8/skeind.8.gz
%dir /etc/skein
%config(noreplace) /etc/skein/skeind.json
%config(noreplace) /etc/logrotate.d/skein
%config(noreplace) /etc/needrestart/conf.d/skein.conf
