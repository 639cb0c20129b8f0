/*
 * Preloaded into User-mode Linux 6.1, whose buffer for a process's extended registers has a fixed size. On a CPU with
 * more state, such as AMX, the host refuses that partial write, and the machine panics at boot. This pads the buffer.
 * The padding is never loaded, because no process in the machine can enable that state.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <elf.h>
#include <linux/ptrace.h>
#include <string.h>
#include <sys/uio.h>

static long (*next_ptrace)(int, int, void *, void *);
/* The host reads only as much as it needs. The machine has one CPU, and its stacks are too small for this. */
static char padded[65536];

__attribute__((constructor)) static void find_ptrace(void) { next_ptrace = dlsym(RTLD_NEXT, "ptrace"); }

long ptrace(int request, int pid, void *address, void *data) {
  if (request != PTRACE_SETREGSET || (int)(long)address != NT_X86_XSTATE) return next_ptrace(request, pid, address, data);
  const struct iovec *given = data;
  if (given->iov_len >= sizeof padded) return next_ptrace(request, pid, address, data);
  memcpy(padded, given->iov_base, given->iov_len);
  return next_ptrace(request, pid, address, &(struct iovec){padded, sizeof padded});
}
