/*
 * Preloaded into User-mode Linux to slow its clock down. The machine does more work in each of its seconds, so the engines'
 * own timeouts, which no test can scale, expire as on a faster machine.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <time.h>

#define FACTOR 3
#define SECOND 1000000000LL

static int (*next_clock_gettime)(clockid_t, struct timespec *);
static int (*next_timer_settime)(timer_t, int, const struct itimerspec *, struct itimerspec *);

__attribute__((constructor)) static void find_functions(void) {
  next_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");
  next_timer_settime = dlsym(RTLD_NEXT, "timer_settime");
}

static long long nanoseconds(struct timespec time) { return time.tv_sec * SECOND + time.tv_nsec; }

static struct timespec timespec_of(long long ns) { return (struct timespec){ns / SECOND, ns % SECOND}; }

/* The kernel reads the date only at boot, and advances it by the monotonic clock. */
int clock_gettime(clockid_t clock, struct timespec *time) {
  int result = next_clock_gettime(clock, time);
  if (result == 0 && clock == CLOCK_MONOTONIC) *time = timespec_of(nanoseconds(*time) / FACTOR);
  return result;
}

int timer_settime(timer_t timer, int flags, const struct itimerspec *value, struct itimerspec *old) {
  struct itimerspec later = {
      .it_interval = timespec_of(nanoseconds(value->it_interval) * FACTOR),
      .it_value = timespec_of(nanoseconds(value->it_value) * FACTOR),
  };
  return next_timer_settime(timer, flags, &later, old);
}
