// Hides /proc/PID/task/TID/children, which a kernel without CONFIG_PROC_CHILDREN lacks.
#include <errno.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

#define AT_FDCWD (-100)

int open64(const char *path, int flags, int mode) {
    const char *name = strrchr(path, '/');
    if (name && strcmp(name, "/children") == 0) {
        errno = ENOENT;
        return -1;
    }
    return syscall(SYS_openat, AT_FDCWD, path, flags, mode);
}
