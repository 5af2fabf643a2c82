// Preloaded into a program: its monotonic clocks and the timers of its event loops run 30 times as fast.
#define _GNU_SOURCE
#include <stdint.h>
#include <sys/epoll.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { SPEED = 30, NANOS_PER_SECOND = 1000000000 };

int clock_gettime(clockid_t clock, struct timespec *time) {
  int failed = (int)syscall(SYS_clock_gettime, clock, time);
  if (!failed && (clock == CLOCK_MONOTONIC || clock == CLOCK_BOOTTIME)) {
    int64_t nanos = (int64_t)time->tv_nsec * SPEED;
    time->tv_sec = time->tv_sec * SPEED + nanos / NANOS_PER_SECOND;
    time->tv_nsec = nanos % NANOS_PER_SECOND;
  }
  return failed;
}

int epoll_wait(int epoll, struct epoll_event *events, int capacity, int timeout_ms) {
  return epoll_pwait(epoll, events, capacity, timeout_ms > 0 ? timeout_ms / SPEED + 1 : timeout_ms, NULL);
}
