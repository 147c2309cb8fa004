// Emulates a network in this network namespace: slow_link DEVICE ONE_WAY_MICROSECONDS
//
// Each IPv4 packet that enters the TUN device comes back after the delay, with its two addresses exchanged. That keeps
// its checksums valid, and works for TCP and UDP alike. It needs no netem, which many kernels lack.
#define _GNU_SOURCE
#include <fcntl.h>
#include <linux/if_tun.h>
#include <net/if.h>
#include <netinet/ip.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

enum { SLOTS = 16384, MTU = 1500 };

static struct slot {
    double due;
    ssize_t size;
    union { struct iphdr header; char bytes[MTU]; };
} ring[SLOTS];

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

// Returns only after an error.
static void forward(int device, double delay) {
    for (long first = 0, next = 0;;) {
        struct slot *oldest = &ring[first % SLOTS], *newest = &ring[next % SLOTS];
        double wait = first == next ? 1 : oldest->due - now();
        if (wait <= 0) {
            if (write(device, oldest->bytes, oldest->size) < 0) return;
            first++;
        } else if (next - first < SLOTS && (newest->size = read(device, newest->bytes, MTU)) > 0) {
            struct iphdr sent = newest->header;
            newest->header.saddr = sent.daddr;
            newest->header.daddr = sent.saddr;
            newest->due = now() + delay;
            if (sent.version == 4) next++;
        } else {
            struct timespec timeout = {(time_t)wait, (long)((wait - (time_t)wait) * 1e9)};
            ppoll(&(struct pollfd){device, next - first < SLOTS ? POLLIN : 0, 0}, 1, &timeout, NULL);
        }
    }
}

int main(int argc, char **argv) {
    if (argc != 3) return 2;
    struct ifreq request = {.ifr_flags = IFF_TUN | IFF_NO_PI};
    snprintf(request.ifr_name, sizeof request.ifr_name, "%s", argv[1]);
    prctl(PR_SET_PDEATHSIG, SIGKILL);
    prctl(PR_SET_TIMERSLACK, 1000);
    int device = open("/dev/net/tun", O_RDWR | O_NONBLOCK);
    if (device >= 0 && ioctl(device, TUNSETIFF, &request) == 0) forward(device, atof(argv[2]) / 1e6);
    perror("cannot emulate a network");
    if (device >= 0) close(device);
    return 1;
}
