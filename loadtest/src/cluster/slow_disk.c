// Runs a program on an emulated disk: slow_disk MICROSECONDS BYTES_PER_SECOND PROGRAM ARGUMENT...
//
// Each fsync does nothing, and takes a fixed time after the disk has had the time for all that the calling thread has
// written. A rate of 0 is unlimited. The program keeps this process id, and a child answers its calls.
//
// With SLOW_DISK_THREADS=NAME, only the bytes of the threads with that name take time.
#define _GNU_SOURCE
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <poll.h>
#include <signal.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/resource.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

enum { SLOTS = 1024, THREADS = 65536 };

static double now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec + time.tv_nsec / 1e9;
}

// The bytes that a thread has written since its last fsync.
static long unsynced(unsigned thread) {
    static long synced[THREADS];
    char path[64];
    long written = 0, before = synced[thread % THREADS];
    snprintf(path, sizeof path, "/proc/%u/task/%u/io", thread, thread);
    FILE *counters = fopen(path, "r");
    if (!counters || fscanf(counters, "rchar: %*s wchar: %ld", &written) != 1) perror(path);
    if (counters) fclose(counters);
    synced[thread % THREADS] = written;
    return written >= before ? written - before : written;
}

static int is_slowed(unsigned thread) {
    const char *wanted = getenv("SLOW_DISK_THREADS");
    if (!wanted) return 1;
    char path[64], name[16] = "";
    snprintf(path, sizeof path, "/proc/%u/comm", thread);
    FILE *file = fopen(path, "r");
    if (!file || fscanf(file, "%15s", name) != 1) perror(path);
    if (file) fclose(file);
    return strcmp(name, wanted) == 0;
}

static void answer(int calls, double latency, double rate) {
    struct { __u64 id; double due; } queue[SLOTS];
    double idle_at = 0;
    for (long first = 0, next = 0;;) {
        double wait = first == next ? 1 : queue[first % SLOTS].due - now();
        struct timespec timeout = {(time_t)wait, (long)((wait - (time_t)wait) * 1e9)};
        struct pollfd ready = {calls, next - first < SLOTS ? POLLIN : 0, 0};
        struct seccomp_notif call = {0};
        if (wait <= 0) {
            ioctl(calls, SECCOMP_IOCTL_NOTIF_SEND, &(struct seccomp_notif_resp){.id = queue[first++ % SLOTS].id});
        } else if (ppoll(&ready, 1, &timeout, NULL) > 0 && ioctl(calls, SECCOMP_IOCTL_NOTIF_RECV, &call) == 0) {
            if (idle_at < now()) idle_at = now();
            if (rate > 0 && is_slowed(call.pid)) idle_at += unsynced(call.pid) / rate;
            queue[next % SLOTS].id = call.id;
            queue[next++ % SLOTS].due = idle_at + latency;
        }
    }
}

int main(int argc, char **argv) {
    struct sock_filter rules[] = {
        BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 2, 0),
        BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 1, 0),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
        BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
    };
    struct sock_fprog filter = {sizeof rules / sizeof *rules, rules};
    if (argc < 4) return 2;
    prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0);
    int calls = syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, SECCOMP_FILTER_FLAG_NEW_LISTENER, &filter);
    pid_t parent = getpid(), child = calls < 0 ? -1 : fork();
    if (child == 0) {
        prctl(PR_SET_PDEATHSIG, SIGKILL);
        prctl(PR_SET_TIMERSLACK, 1000);
        // A real disk does not wait for a core. This works only for root.
        setpriority(PRIO_PROCESS, 0, -15);
        if (getppid() == parent) answer(calls, atof(argv[1]) / 1e6, atof(argv[2]));
        return 0;
    }
    if (child > 0) execvp(argv[3], argv + 3);
    perror("cannot emulate a disk");
    return 1;
}
