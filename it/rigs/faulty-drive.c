/* Makes the files of a process fail as a drive does. RedundancyContractIT preloads it, and FaultyDrive sets the faults.
 * It sees the system calls of the JDK and of the file driver. */
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <fnmatch.h>
#include <linux/magic.h>
#include <pthread.h>
#include <stdio.h>
#include <string.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <sys/uio.h>
#include <sys/vfs.h>
#include <unistd.h>

enum { PAGE = 4096, FAULTS = 1024, PATH = 256, SLOW_SECONDS = 2 };

/* The order is that of FaultyDrive.Kind. */
enum kind { BAD_SECTOR, SLOW_BAD_SECTOR, FULL, POWERLESS, COUNT_SYNCS };
enum call { READ, CACHED_READ, WRITE, RELEASE, SYNC };

static struct fault {
    char glob[PATH]; /* empty in a free entry */
    size_t literal;  /* the length of the glob before its first wildcard */
    enum kind kind;
    ino_t inode; /* the file of a bad sector; 0 once the sector has been rewritten */
    off_t page;
    int hits;
} faults[FAULTS];
static int used;
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;

/* Returns the number of the new fault, or -1. */
int drive_add_fault(const char *glob, int kind, off_t page) {
    struct stat file = {0};
    stat(glob, &file);
    pthread_mutex_lock(&lock);
    int at = 0;
    while (at < used && faults[at].glob[0]) at++;
    if (at == FAULTS || strlen(glob) >= PATH) {
        at = -1;
    } else {
        faults[at] = (struct fault){.literal = strcspn(glob, "*?["), .kind = kind, .inode = file.st_ino, .page = page};
        strcpy(faults[at].glob, glob);
        used += at == used;
    }
    pthread_mutex_unlock(&lock);
    return at;
}

/* Returns how many calls have met the fault. */
int drive_remove_fault(int at) {
    pthread_mutex_lock(&lock);
    faults[at].glob[0] = 0;
    int hits = faults[at].hits;
    pthread_mutex_unlock(&lock);
    return hits;
}

static int sector_error(struct fault *fault, const struct stat *file, enum call call, off_t from, off_t to) {
    off_t end = fault->page + PAGE < file->st_size ? fault->page + PAGE : file->st_size;
    if (fault->inode != file->st_ino || from >= end || to <= fault->page) return 0;
    if (call == CACHED_READ) return EAGAIN;
    /* The kernel reads a page before it changes a part of it. */
    if (call == READ || from > fault->page || to < end) return EIO;
    fault->inode = 0;
    return 0;
}

static int covers(const struct fault *fault, const char *path) {
    return fault->glob[0] && !strncmp(fault->glob, path, fault->literal) && !fnmatch(fault->glob, path, 0);
}

static int path_fails(const char *path, const struct stat *file, enum call call, off_t from, off_t to) {
    int error = 0, slow = 0;
    pthread_mutex_lock(&lock);
    for (struct fault *it = faults; it < faults + used && !error; it++) {
        if (!covers(it, path)) continue;
        switch (it->kind) {
        case BAD_SECTOR:
        case SLOW_BAD_SECTOR: error = file ? sector_error(it, file, call, from, to) : 0; break;
        case FULL: error = call == WRITE ? ENOSPC : 0; break;
        case POWERLESS: error = call >= WRITE ? EIO : 0; break;
        case COUNT_SYNCS: break;
        }
        it->hits += error && error != EAGAIN;
        slow = error == EIO && it->kind == SLOW_BAD_SECTOR;
    }
    /* A file can have several counters, and any other fault may reject the sync. */
    for (struct fault *it = faults; it < faults + used && call == SYNC && !error; it++) {
        it->hits += it->kind == COUNT_SYNCS && covers(it, path);
    }
    pthread_mutex_unlock(&lock);
    if (slow) sleep(SLOW_SECONDS);
    if (error) errno = error;
    return error;
}

/* The offset -1 is the descriptor's position, and the length -1 the rest of the file. */
static int fails(int fd, enum call call, off_t offset, off_t length) {
    struct stat file;
    char link[32], path[PATH] = "";
    if (!used || fstat(fd, &file) || !S_ISREG(file.st_mode)) return 0;
    sprintf(link, "/proc/self/fd/%d", fd);
    if (readlink(link, path, PATH - 1) < 0) return 0;
    if (offset < 0) offset = lseek(fd, 0, SEEK_CUR);
    return path_fails(path, &file, call, offset, length < 0 ? file.st_size : offset + length);
}

ssize_t read(int fd, void *data, size_t length) {
    return fails(fd, READ, -1, length) ? -1 : syscall(SYS_read, fd, data, length);
}

ssize_t pread64(int fd, void *data, size_t length, off_t offset) {
    return fails(fd, READ, offset, length) ? -1 : syscall(SYS_pread64, fd, data, length, offset);
}

/* The file driver calls this with one buffer and RWF_NOWAIT, which tmpfs rejects. */
ssize_t preadv2(int fd, const struct iovec *data, int count, off_t offset, int flags) {
    return fails(fd, flags & RWF_NOWAIT ? CACHED_READ : READ, offset, data->iov_len) ? -1 : preadv(fd, data, count, offset);
}

ssize_t write(int fd, const void *data, size_t length) {
    return fails(fd, WRITE, -1, length) ? -1 : syscall(SYS_write, fd, data, length);
}

ssize_t pwrite64(int fd, const void *data, size_t length, off_t offset) {
    return fails(fd, WRITE, offset, length) ? -1 : syscall(SYS_pwrite64, fd, data, length, offset);
}

int fallocate(int fd, int mode, off_t offset, off_t length) {
    int clears = mode & (FALLOC_FL_PUNCH_HOLE | FALLOC_FL_ZERO_RANGE);
    return fails(fd, mode & FALLOC_FL_PUNCH_HOLE ? RELEASE : WRITE, clears ? offset : 0, clears ? length : 0)
        ? -1 : syscall(SYS_fallocate, fd, mode, offset, length);
}

int ftruncate(int fd, off_t length) { return fails(fd, RELEASE, length, -1) ? -1 : syscall(SYS_ftruncate, fd, length); }
int ftruncate64(int fd, off_t length) { return ftruncate(fd, length); }
int fsync(int fd) { return fails(fd, SYNC, 0, 0) ? -1 : syscall(SYS_fsync, fd); }
int fdatasync(int fd) { return fsync(fd); }
int unlink(const char *path) { return path_fails(path, NULL, RELEASE, 0, 0) ? -1 : unlinkat(AT_FDCWD, path, 0); }

int rename(const char *from, const char *to) {
    return path_fails(to, NULL, RELEASE, 0, 0) ? -1 : renameat(AT_FDCWD, from, AT_FDCWD, to);
}

/* On tmpfs, the file driver would assume that no read waits. */
int fstatfs(int fd, struct statfs *result) {
    int status = syscall(SYS_fstatfs, fd, result);
    if (!status && result->f_type == TMPFS_MAGIC) result->f_type = EXT4_SUPER_MAGIC;
    return status;
}
