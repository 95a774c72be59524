// The least that three hosts must do for a durable write: receive it over NBD, pass it to two peers over TCP, and write and sync three files.
// It has no TLS, checksums, bitmaps or failure handling, and answers a flush at once. It accepts only writes of 4 KiB, one at a time.
//
//     commit-limit separate|shared DIRECTORY
//
// separate   Each volume has its own connections and threads, which block.
// shared     Each host has one thread and one connection to each peer, sends the messages of a tick together, and syncs with Linux AIO.
//
// Volume V has the socket DIRECTORY/MODE.V, and its primary is host V % 3. Host H stores it in the existing file DIRECTORY/plain(3V+H).
#define _GNU_SOURCE
#include <arpa/inet.h>
#include <err.h>
#include <fcntl.h>
#include <linux/aio_abi.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <signal.h>
#include <stddef.h>
#include <stdio.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/eventfd.h>
#include <sys/prctl.h>
#include <sys/syscall.h>
#include <sys/un.h>
#include <unistd.h>

enum { HOSTS = 3, VOLUMES = 8, BLOCK = 4096, NBD_WRITE = 1, NBD_FLUSH = 3 };
enum source { LISTENER, CLIENT, PEER, DISK };

// A reply ends before `data`.
struct message { uint32_t volume, bytes; uint64_t offset; char data[BLOCK]; };
#define HEADER offsetof(struct message, data)

static struct volume { int listener, client, file, awaited; uint64_t cookie; } volumes[VOLUMES];
// The sockets by volume, host and peer. The shared design uses those of volume 0.
static int links[VOLUMES][HOSTS][HOSTS];
static int host;

#define CHECK(call) ({ long result = (call); if (result < 0) err(1, #call); result; })
#define EACH_PEER(peer) for (int peer = 0; peer < HOSTS; peer++) if (peer != host)

static void send_all(int fd, const void *data, size_t bytes) {
    if (write(fd, data, bytes) != (ssize_t) bytes) err(1, "cannot send");
}

static void receive_all(int fd, void *data, size_t bytes) {
    if (recv(fd, data, bytes, MSG_WAITALL) != (ssize_t) bytes) errx(1, "a connection has ended");
}

// Uses NBD's oldstyle handshake.
static void accept_client(struct volume *volume) {
    uint64_t has_flush = 5, size = lseek(volume->file, 0, SEEK_END);
    uint64_t greeting[19] = {htobe64(0x4e42444d41474943), htobe64(0x420281861253), htobe64(size), htobe64(has_flush << 32)};
    volume->client = CHECK(accept(volume->listener, NULL, NULL));
    send_all(volume->client, greeting, sizeof greeting);
}

static void reply(struct volume *volume) {
    uint64_t words[] = {htobe64(0x67446698L << 32), volume->cookie};
    send(volume->client, words, sizeof words, MSG_NOSIGNAL);
}

// Reads a request, and returns its type. A flush is answered here. At the end of the connection it returns 0.
static int receive_request(struct volume *volume, struct message *message) {
    struct __attribute__((packed)) { uint32_t magic; uint16_t flags, type; uint64_t cookie, offset; uint32_t bytes; } request;
    int type = recv(volume->client, &request, sizeof request, MSG_WAITALL) == sizeof request ? ntohs(request.type) : 0;
    if (type != NBD_WRITE && type != NBD_FLUSH) return CHECK(close(volume->client));
    volume->cookie = request.cookie;
    if (type == NBD_FLUSH) {
        reply(volume);
    } else {
        if (ntohl(request.bytes) != BLOCK) errx(1, "a write must have 4 KiB");
        message->volume = volume - volumes, message->bytes = sizeof *message, message->offset = be64toh(request.offset);
        receive_all(volume->client, message->data, BLOCK);
    }
    return type;
}

static int store(const struct message *message) {
    int file = volumes[message->volume].file;
    CHECK(pwrite(file, message->data, BLOCK, message->offset));
    return file;
}

static void *serve_volume(void *argument) {
    struct volume *volume = argument;
    int *link = links[volume - volumes][host], primary = (volume - volumes) % HOSTS;
    struct message message;
    while (host != primary) {
        receive_all(link[primary], &message, sizeof message);
        CHECK(fdatasync(store(&message)));
        send_all(link[primary], &message, HEADER);
    }
    for (;;) {
        accept_client(volume);
        for (int type; (type = receive_request(volume, &message));) {
            if (type == NBD_FLUSH) continue;
            EACH_PEER(peer) send_all(link[peer], &message, sizeof message);
            CHECK(fdatasync(store(&message)));
            EACH_PEER(peer) receive_all(link[peer], &message, HEADER);
            reply(volume);
        }
    }
}

// The state of a host in the shared design.
static struct queue { size_t bytes; char data[VOLUMES * sizeof(struct message)]; } inputs[HOSTS], outputs[HOSTS];
static struct iocb syncs[VOLUMES], *due[VOLUMES];
static int due_count, epoll, completions;
static aio_context_t aio;

static void watch(int fd, enum source source, int index) {
    CHECK(epoll_ctl(epoll, EPOLL_CTL_ADD, fd, &(struct epoll_event) {EPOLLIN, {.u32 = source * VOLUMES + index}}));
}

static void enqueue(int peer, const struct message *message) {
    memcpy(outputs[peer].data + outputs[peer].bytes, message, message->bytes);
    outputs[peer].bytes += message->bytes;
}

static void begin_write(const struct message *message) {
    syncs[due_count] = (struct iocb) {.aio_data = message->volume, .aio_lio_opcode = IOCB_CMD_FDSYNC, .aio_fildes = store(message),
                                      .aio_flags = IOCB_FLAG_RESFD, .aio_resfd = completions};
    due[due_count] = &syncs[due_count];
    due_count++;
}

static void complete(int number) {
    if (number % HOSTS != host) enqueue(number % HOSTS, &(struct message) {.volume = number, .bytes = HEADER});
    else if (--volumes[number].awaited == 0) reply(&volumes[number]);
}

static void receive_messages(int peer) {
    struct queue *input = &inputs[peer];
    input->bytes += CHECK(read(links[0][host][peer], input->data + input->bytes, sizeof input->data - input->bytes));
    struct message *message = (void *) input->data;
    while (input->bytes >= HEADER && input->bytes >= message->bytes) {
        if (message->bytes == HEADER) complete(message->volume);
        else begin_write(message);
        input->bytes -= message->bytes;
        message = (void *) ((char *) message + message->bytes);
    }
    memmove(input->data, message, input->bytes);
}

static void handle(enum source source, int index) {
    struct message message;
    if (source == LISTENER) {
        accept_client(&volumes[index]);
        watch(volumes[index].client, CLIENT, index);
        CHECK(epoll_ctl(epoll, EPOLL_CTL_DEL, volumes[index].listener, NULL));
    } else if (source == PEER) {
        receive_messages(index);
    } else if (source == DISK) {
        struct io_event done[VOLUMES];
        eventfd_t count;
        CHECK(eventfd_read(completions, &count));
        for (int left = CHECK(syscall(SYS_io_getevents, aio, count, count, done, NULL)); left-- > 0;) {
            if (done[left].res < 0) errx(1, "a sync has failed");
            complete(done[left].data);
        }
    } else {
        int type = receive_request(&volumes[index], &message);
        if (type == 0) watch(volumes[index].listener, LISTENER, index);
        if (type != NBD_WRITE) return;
        volumes[index].awaited = HOSTS;
        EACH_PEER(peer) enqueue(peer, &message);
        begin_write(&message);
    }
}

static void serve_host(void) {
    epoll = CHECK(epoll_create1(0));
    CHECK(syscall(SYS_io_setup, VOLUMES, &aio));
    watch(completions = CHECK(eventfd(0, 0)), DISK, 0);
    EACH_PEER(peer) watch(links[0][host][peer], PEER, peer);
    for (int number = host; number < VOLUMES; number += HOSTS) watch(volumes[number].listener, LISTENER, number);
    for (struct epoll_event events[VOLUMES];; due_count = 0) {
        for (int left = epoll_wait(epoll, events, VOLUMES, -1); left-- > 0;) handle(events[left].data.u32 / VOLUMES, events[left].data.u32 % VOLUMES);
        for (int peer = 0; peer < HOSTS; outputs[peer++].bytes = 0) {
            if (outputs[peer].bytes) send_all(links[0][host][peer], outputs[peer].data, outputs[peer].bytes);
        }
        if (due_count && syscall(SYS_io_submit, aio, due_count, due) != due_count) err(1, "cannot submit syncs");
    }
}

static int listen_at(void *address, socklen_t bytes) {
    int listener = CHECK(socket(((struct sockaddr *) address)->sa_family, SOCK_STREAM, 0));
    CHECK(bind(listener, address, bytes));
    CHECK(listen(listener, 4));
    return listener;
}

static void connect_hosts(int *one, int *other) {
    struct sockaddr_in address = {.sin_family = AF_INET, .sin_addr = {htonl(INADDR_LOOPBACK)}};
    int listener = listen_at(&address, sizeof address), on = 1;
    CHECK(getsockname(listener, &address, &(socklen_t) {sizeof address}));
    CHECK(connect(*one = socket(AF_INET, SOCK_STREAM, 0), &address, sizeof address));
    *other = CHECK(accept(listener, NULL, NULL));
    CHECK(setsockopt(*one, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on));
    CHECK(setsockopt(*other, IPPROTO_TCP, TCP_NODELAY, &on, sizeof on));
    close(listener);
}

int main(int count, char **arguments) {
    if (count != 3 || (strcmp(arguments[1], "separate") && strcmp(arguments[1], "shared"))) errx(1, "usage: commit-limit separate|shared DIRECTORY");
    CHECK(chdir(arguments[2]));
    for (int number = 0; number < VOLUMES; number++) {
        struct sockaddr_un address = {.sun_family = AF_UNIX};
        sprintf(address.sun_path, "%s.%d", arguments[1], number);
        volumes[number].listener = listen_at(&address, sizeof address);
        for (int one = 0; one < HOSTS; one++) connect_hosts(&links[number][one][(one + 1) % HOSTS], &links[number][(one + 1) % HOSTS][one]);
    }
    puts("ready");
    fflush(stdout);
    for (host = HOSTS - 1; host > 0 && CHECK(fork()) != 0;) host--;
    CHECK(prctl(PR_SET_PDEATHSIG, SIGKILL));
    for (int number = 0; number < VOLUMES; number++) {
        char name[32];
        sprintf(name, "plain%d", HOSTS * number + host);
        volumes[number].file = CHECK(open(name, O_RDWR));
    }
    if (strcmp(arguments[1], "shared") == 0) serve_host();
    for (int number = 0; number < VOLUMES; number++) {
        if (pthread_create(&(pthread_t) {0}, NULL, serve_volume, &volumes[number])) errx(1, "cannot start a thread");
    }
    pause();
}
