// Preloaded into QEMU, whose timers then run SLOWDOWN times slower. The guest measures its processor against those.
// libfaketime does that too, but its system calls at each reading take a sixth of QEMU's processor time.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <time.h>

#define FIND(name) \
  static typeof(name) *real; \
  if (!real) real = dlsym(RTLD_NEXT, #name)

static struct timespec scaled(const struct timespec *time, int times, int by) {
  __int128 nanoseconds = ((__int128)time->tv_sec * 1000000000 + time->tv_nsec) * times / by;
  return (struct timespec){nanoseconds / 1000000000, nanoseconds % 1000000000};
}

int clock_gettime(clockid_t clock, struct timespec *time) {
  FIND(clock_gettime);
  int status = real(clock, time);
  if (status == 0 && clock == CLOCK_MONOTONIC) *time = scaled(time, 1, SLOWDOWN);
  return status;
}

int ppoll(struct pollfd *files, nfds_t count, const struct timespec *limit, const sigset_t *signals) {
  FIND(ppoll);
  if (!limit) return real(files, count, NULL, signals);
  struct timespec longer = scaled(limit, SLOWDOWN, 1);
  return real(files, count, &longer, signals);
}

// QEMU's conditions use the monotonic clock.
int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex, const struct timespec *end) {
  FIND(pthread_cond_timedwait);
  struct timespec later = scaled(end, SLOWDOWN, 1);
  return real(condition, mutex, &later);
}
