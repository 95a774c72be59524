// The init process of the guest in `colo-vm`. It detects a disk, or a network client, that does not match the guest's memory.
//
// Disk. The guest mounts the ext4 file system on /dev/vda and keeps 48 files there. Each step overwrites two files in place and
// replaces one (write, fsync, rename). The expected contents are kept only in memory and are compared with O_DIRECT reads. The
// contents derive from the time stamp counter, so the primary and the secondary guest diverge after every checkpoint.
//
// Console commands, one letter each:
//     w    work (the default): one step every 50 ms, each printing "step N bad ERRORS"
//     i    stop working, sync, and print "idle"
//     v    drop the caches, check all files, and print "verified at N bad ERRORS"
//     q    verify, print "file NAME SEED BYTES" for each file, unmount, and print "unmounted STATUS"
// Every mismatch prints "BAD NAME: CAUSE". The 32-bit word I of a file is SEED * 2654435761 + I.
//
// Network. With a virtio NIC the guest is 10.0.2.15/24. It answers each byte on a TCP connection with "COUNT PREVIOUS HASH\n".
// COUNT starts at 1, and PREVIOUS is the HASH of the connection's last reply, so a reply that was rolled back breaks the chain.
// On port 7000 the hash includes the time stamp counter and differs between the two guests. On port 7001 it is deterministic.
// Port 7002 sends data without end, and port 7003 discards what it receives. Port 7004 answers each byte with the guest's
// monotonic clock and its RTC, both in seconds.
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/rtc.h>
#include <net/if.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <signal.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mount.h>
#include <sys/syscall.h>
#include <termios.h>
#include <time.h>
#include <unistd.h>
#include <x86intrin.h>

enum { FILES = 48, BLOCK_BYTES = 4096, MAX_BLOCKS = 16, STEP_MS = 50 };
enum { DIVERGENT_PORT = 7000, DETERMINISTIC_PORT, SOURCE_PORT, SINK_PORT, CLOCK_PORT };

static struct {
    char path[16];
    uint32_t seed, bytes;
} files[FILES];
// One block longer than the longest file, so that a read detects a file that is too long.
static uint32_t buffer[(MAX_BLOCKS + 1) * BLOCK_BYTES / 4] __attribute__((aligned(BLOCK_BYTES)));
static unsigned steps, errors;

static uint32_t mix(uint64_t value) { return (value * 0x9E3779B97F4A7C15ull) >> 32; }

static uint32_t divergent_random(void) { return mix(__rdtsc()); }

static uint32_t expected_word(uint32_t seed, uint32_t index) { return seed * 2654435761u + index; }

static void report_error(int n, const char *cause) {
    errors++;
    printf("BAD f%d: %s\n", n, cause);
}

static void check_file(int n) {
    if (!files[n].bytes) return;
    int fd = open(files[n].path, O_RDONLY | O_DIRECT);
    ssize_t length = fd < 0 ? -1 : read(fd, buffer, sizeof buffer);
    if (length != files[n].bytes) {
        report_error(n, length < 0 ? strerror(errno) : "wrong length");
    } else {
        uint32_t i = 0;
        while (i < length / 4 && buffer[i] == expected_word(files[n].seed, i)) i++;
        if (i < length / 4) report_error(n, "wrong contents");
    }
    close(fd);
}

// Fills the buffer with new contents and returns their seed.
static uint32_t fill_buffer(uint32_t bytes) {
    uint32_t seed = divergent_random();
    for (uint32_t i = 0; i < bytes / 4; i++) buffer[i] = expected_word(seed, i);
    return seed;
}

// Only writes in place reveal a disk that is newer than the memory, because ext4 puts new files in new blocks.
static void overwrite_file(int n) {
    check_file(n);
    uint32_t seed = fill_buffer(files[n].bytes);
    int fd = open(files[n].path, O_WRONLY | O_DIRECT);
    if (write(fd, buffer, files[n].bytes) != files[n].bytes || fdatasync(fd)) report_error(n, strerror(errno));
    else files[n].seed = seed;
    close(fd);
}

static void replace_file(int n) {
    check_file(n);
    uint32_t bytes = (1 + divergent_random() % MAX_BLOCKS) * BLOCK_BYTES, seed = fill_buffer(bytes);
    int fd = open("/mnt/new", O_WRONLY | O_CREAT | O_TRUNC, 0644), directory = open("/mnt", O_RDONLY);
    if (write(fd, buffer, bytes) != bytes || fsync(fd) || rename("/mnt/new", files[n].path) || fsync(directory)) {
        report_error(n, strerror(errno));
    } else {
        files[n].seed = seed;
        files[n].bytes = bytes;
    }
    close(fd);
    close(directory);
}

// The first 48 steps create the files.
static void run_step(void) {
    if (steps >= FILES) {
        overwrite_file(divergent_random() % FILES);
        overwrite_file(divergent_random() % FILES);
    }
    replace_file(steps < FILES ? steps : divergent_random() % FILES);
    printf("step %u bad %u\n", ++steps, errors);
}

static void verify_files(void) {
    int fd = open("/proc/sys/vm/drop_caches", O_WRONLY);
    if (write(fd, "3", 1) != 1) report_error(-1, "cannot drop the caches");
    close(fd);
    for (int n = 0; n < FILES; n++) check_file(n);
    printf("verified at %u bad %u\n", steps, errors);
}

// Loads /0.ko, /1.ko and so on.
static void load_modules(void) {
    for (int i = 0;; i++) {
        char path[16];
        sprintf(path, "/%d.ko", i);
        int fd = open(path, O_RDONLY);
        if (fd < 0) return;
        syscall(SYS_finit_module, fd, "", 0);
        close(fd);
    }
}

static bool set_address(int fd, unsigned long request, const char *address) {
    struct ifreq interface = {.ifr_name = "eth0"};
    *(struct sockaddr_in *) &interface.ifr_addr = (struct sockaddr_in){AF_INET, 0, {inet_addr(address)}};
    return ioctl(fd, request, &interface) == 0;
}

// Returns false if the guest has no NIC.
static bool configure_network(void) {
    int fd = socket(AF_INET, SOCK_DGRAM, 0);
    bool configured = set_address(fd, SIOCSIFADDR, "10.0.2.15") && set_address(fd, SIOCSIFNETMASK, "255.255.255.0") &&
                      ioctl(fd, SIOCSIFFLAGS, &(struct ifreq){.ifr_name = "eth0", .ifr_flags = IFF_UP}) == 0;
    close(fd);
    return configured;
}

static void serve_hashes(int fd, bool divergent) {
    setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
    char request;
    for (uint32_t count = 1, hash = 0; read(fd, &request, 1) == 1; count++) {
        uint32_t previous = hash;
        hash = mix((uint64_t) previous + count + (divergent ? __rdtsc() : 0));
        dprintf(fd, "%u %08x %08x\n", count, previous, hash);
    }
}

static void serve_clocks(int fd) {
    int rtc = open("/dev/rtc0", O_RDONLY);
    struct tm date = {0};
    struct timespec now;
    for (char request; read(fd, &request, 1) == 1 && ioctl(rtc, RTC_RD_TIME, &date) == 0;) {
        clock_gettime(CLOCK_MONOTONIC, &now);
        dprintf(fd, "%ld.%09ld %ld\n", now.tv_sec, now.tv_nsec, timegm(&date));
    }
}

static void serve_connection(int fd, int port) {
    if (port == SOURCE_PORT) while (write(fd, buffer, sizeof buffer) > 0) continue;
    else if (port == SINK_PORT) while (read(fd, buffer, sizeof buffer) > 0) continue;
    else if (port == CLOCK_PORT) serve_clocks(fd);
    else serve_hashes(fd, port == DIVERGENT_PORT);
}

// Listens on the port, and serves it in a child process with one more process for each connection.
static void start_service(int port) {
    int listener = socket(AF_INET, SOCK_STREAM, 0);
    struct sockaddr_in address = {AF_INET, htons(port)};
    if (bind(listener, (struct sockaddr *) &address, sizeof address) || listen(listener, 16)) report_error(-1, strerror(errno));
    if (fork()) return;
    signal(SIGCHLD, SIG_IGN);
    for (;;) {
        int fd = accept(listener, NULL, NULL);
        if (fd >= 0 && !fork()) {
            serve_connection(fd, port);
            _exit(0);
        }
        close(fd);
    }
}

int main(void) {
    setvbuf(stdout, NULL, _IOLBF, 0);
    struct termios console;
    tcgetattr(0, &console);
    console.c_lflag &= ~(ICANON | ECHO);
    tcsetattr(0, TCSANOW, &console);
    mount("dev", "/dev", "devtmpfs", 0, NULL);
    mount("proc", "/proc", "proc", 0, NULL);
    load_modules();
    if (configure_network()) {
        for (int port = DIVERGENT_PORT; port <= CLOCK_PORT; port++) start_service(port);
    }
    while (mount("/dev/vda", "/mnt", "ext4", MS_NOATIME, NULL)) usleep(100000);
    for (int n = 0; n < FILES; n++) sprintf(files[n].path, "/mnt/f%d", n);

    for (bool working = true;;) {
        char command = 0;
        if (poll(&(struct pollfd){0, POLLIN}, 1, steps < FILES ? 0 : STEP_MS) > 0 && read(0, &command, 1) != 1) continue;
        if (command == 'q') break;
        if (command == 'v') verify_files();
        if (command == 'w') working = true;
        if (command == 'i') {
            working = false;
            sync();
            puts("idle");
        }
        if (working) run_step();
    }
    verify_files();
    for (int n = 0; n < FILES; n++) printf("file f%d %u %u\n", n, files[n].seed, files[n].bytes);
    printf("unmounted %d\n", umount("/mnt"));
    for (;;) pause();
}
