// Puts a load on a vhost-user-blk export through libblkio, and prints the IOPS.
//
//     blkio-load SOCKET read|write|randread|randwrite BYTES DEPTH SECONDS
//
// It declares the library's interface itself, because it/rigs/debian13 has the library without its header.
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

struct region { void *addr; size_t len; uint64_t iova; int64_t fd_offset; int fd; uint32_t flags; };
struct completion { void *user_data; const char *error; int result; uint8_t reserved[12]; };

const char *blkio_get_error_msg(void);
int blkio_create(const char *driver, void **device);
int blkio_set_str(void *device, const char *name, const char *value);
int blkio_get_uint64(void *device, const char *name, uint64_t *value);
int blkio_connect(void *device);
int blkio_start(void *device);
int blkio_alloc_mem_region(void *device, struct region *region, size_t bytes);
int blkio_map_mem_region(void *device, const struct region *region);
void *blkio_get_queue(void *device, int index);
void blkioq_read(void *queue, uint64_t offset, void *buffer, size_t bytes, void *user_data, uint32_t flags);
void blkioq_write(void *queue, uint64_t offset, const void *buffer, size_t bytes, void *user_data, uint32_t flags);
int blkioq_do_io(void *queue, struct completion *completions, int min, int max, struct timespec *timeout);

static int check(int result) {
  if (result < 0) {
    fprintf(stderr, "blkio-load: %s (%s)\n", blkio_get_error_msg(), strerror(-result));
    exit(1);
  }
  return result;
}

static double now(void) {
  struct timespec time;
  clock_gettime(CLOCK_MONOTONIC, &time);
  return time.tv_sec + time.tv_nsec / 1e9;
}

int main(int count, char **words) {
  if (count != 6) return fprintf(stderr, "usage: blkio-load SOCKET PATTERN BYTES DEPTH SECONDS\n"), 1;
  int writes = strstr(words[2], "write") != NULL, scattered = strstr(words[2], "rand") != NULL, depth = atoi(words[4]);
  size_t bytes = atol(words[3]);
  void *device;
  uint64_t capacity, submitted = 0, completed = 0;
  struct region memory;
  check(blkio_create("virtio-blk-vhost-user", &device));
  check(blkio_set_str(device, "path", words[1]));
  check(blkio_connect(device));
  check(blkio_start(device));
  check(blkio_get_uint64(device, "capacity", &capacity));
  check(blkio_alloc_mem_region(device, &memory, bytes * depth));
  check(blkio_map_mem_region(device, &memory));
  memset(memory.addr, 0xa5, memory.len);

  void *queue = blkio_get_queue(device, 0);
  struct completion done[depth];
  for (int slot = 0; slot < depth; slot++) done[slot] = (struct completion){.user_data = (char *)memory.addr + slot * bytes};
  double begin = now(), end = begin + atof(words[5]);
  for (int ready = depth;; completed += ready) {
    int running = now() < end;
    for (int slot = 0; slot < ready; slot++) {
      check(done[slot].result);
      if (!running) continue;
      uint64_t offset = (scattered ? (uint64_t)random() : submitted) % (capacity / bytes) * bytes;
      if (writes) blkioq_write(queue, offset, done[slot].user_data, bytes, done[slot].user_data, 0);
      else blkioq_read(queue, offset, done[slot].user_data, bytes, done[slot].user_data, 0);
      submitted++;
    }
    if (completed == submitted) break;
    ready = check(blkioq_do_io(queue, done, 1, depth, NULL));
  }
  printf("%.0f\n", completed / (now() - begin));
}
