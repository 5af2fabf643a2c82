// Refuses PR_SET_CHILD_SUBREAPER, as an old gVisor does.
#include <errno.h>
#include <sys/syscall.h>
#include <unistd.h>

#define PR_SET_CHILD_SUBREAPER 36

int prctl(int option, unsigned long a, unsigned long b, unsigned long c, unsigned long d) {
    if (option == PR_SET_CHILD_SUBREAPER) {
        errno = EINVAL;
        return -1;
    }
    return syscall(SYS_prctl, option, a, b, c, d);
}
