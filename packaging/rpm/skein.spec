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
Requires: libsystemd.so.0()(64bit), ca-certificates, findutils, tar, /usr/bin/mount, /usr/bin/unshare, /usr/sbin/groupadd
Recommends: procps-ng, logrotate, git-core

%description
Skein runs containers behind the Docker Engine API. You keep the docker
command line, your Compose files and your SDKs. Its hosts speak the protocols
of Docker's swarm mode, and "skein show" and "skein trace" explain the
state of the network.

%install
cp -al %{tree}/. %{buildroot}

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

%triggerpostun -- docker-ce-cli, docker, moby-cli, podman-docker
@LIFECYCLE@
[ ! -e $lib/current ] || offer_docker

%files
%defattr(-,root,root,-)
/usr/bin/skein
/usr/bin/skeind
/usr/lib/skein
/usr/lib/systemd/system/skeind.service
/usr/share/bash-completion/completions/skein
/usr/share/doc/skein
/usr/share/man/man1/skein.1.gz
/usr/share/man/man8/skeind.8.gz
%dir /etc/skein
%config(noreplace) /etc/skein/skeind.json
%config(noreplace) /etc/logrotate.d/skein
%config(noreplace) /etc/needrestart/conf.d/skein.conf
