// Holds the namespaces of a pod until SIGTERM. With an argument it ends at once, as kubeadm's health check expects.

#include <signal.h>
#include <unistd.h>

static void stop(int number) {
    (void)number;
    _exit(0);
}

int main(int argc, char **argv) {
    (void)argv;
    if (argc > 1) {
        return 0;
    }
    signal(SIGTERM, stop);
    // Lets the kernel reap orphans.
    signal(SIGCHLD, SIG_IGN);
    for (;;) {
        pause();
    }
}
