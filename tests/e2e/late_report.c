// Holds back the witness's report of Ctrl-Z until it gets CONT, and first creates the file `reporting`.
#include <fcntl.h>
#include <signal.h>
#include <sys/syscall.h>
#include <unistd.h>

#define REPORT_LENGTH 5

ssize_t write(int descriptor, const void *bytes, size_t length) {
    if (length == REPORT_LENGTH && *(const char *)bytes == SIGTSTP) {
        close(creat("reporting", 0600));
        // The witness blocks all signals while it reports.
        sigset_t pending;
        while (sigpending(&pending) == 0 && !sigismember(&pending, SIGCONT)) usleep(1000);
    }
    return syscall(SYS_write, descriptor, bytes, length);
}
