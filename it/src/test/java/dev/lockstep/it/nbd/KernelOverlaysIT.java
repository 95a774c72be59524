package dev.lockstep.it.nbd;

import static dev.lockstep.it.KernelGuest.HOST;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.Ports;
import dev.lockstep.it.KernelGuest;
import dev.lockstep.it.Peer;
import dev.lockstep.it.Tool;
import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.net.Socket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.parallel.Isolated;

/// Two emulated guests mount one ext4 template through the kernel's NBD client, each with its private overlay.
@NeedsRoot
@Isolated("boots emulated guests")
class KernelOverlaysIT extends OnDemandFixture {
    private final int port = Ports.free();

    /// A guest whose connections reach the server from an address of its own.
    private record Client(KernelGuest guest, String address, int port) {
        void mount(int connections) {
            guest.run("nbd-client -N root -b 4096 -C %d %s %d /dev/nbd0".formatted(connections, HOST, port));
            guest.run("e2fsck -fn /dev/nbd0 && mount -t ext4 /dev/nbd0 /mnt");
        }

        void unmount() {
            guest.run("umount /mnt && blockdev --flushbufs /dev/nbd0 && e2fsck -fn /dev/nbd0");
            guest.run("nbd-client -d /dev/nbd0 && while [ -e /sys/block/nbd0/pid ]; do sleep 0.1; done");
        }

        String writeFile() {
            guest.run("dd if=/dev/urandom of=/mnt/%s bs=1M count=2 conv=fsync".formatted(address));
            return sums();
        }

        String sums() {
            return guest.run("find /mnt -type f | sort | xargs sha256sum");
        }
    }

    @Test
    void two_guests_write_different_files_reconnect_and_pass_e2fsck() throws IOException {
        Path content = Files.createDirectory(directory.resolve("content"));
        Files.write(content.resolve("shared"), filled(1 << 20, 1));
        Path template = directory.resolve("template.raw");
        Peer.run("/sbin/mkfs.ext4", "-q", "-b", "4096", "-d", "" + content, "" + template, "64M")
                .expectSuccess();
        Path original = Files.copy(template, directory.resolve("original.raw"));
        Path overlays = Files.createDirectory(directory.resolve("overlays"));
        Object[] kept = {
            "-xroot", "--listen=127.0.0.1:" + port, "--keep-overlays=" + overlays, "--identify-by-address", template
        };
        serve(kept);
        List<Client> clients = List.of(boot("127.0.0.2"), boot("127.0.0.3"));

        clients.forEach(it -> it.mount(2));
        String pristine = clients.getFirst().sums();
        List<String> sums = clients.stream().map(Client::writeFile).toList();
        assertNotEquals(sums.getFirst(), sums.getLast());
        sums.forEach(it -> assertEquals(2, it.lines().count(), it));
        for (boolean restarts : List.of(false, true)) {
            clients.forEach(Client::unmount);
            if (restarts) {
                server.kill9();
                serve(kept);
            }
            clients.forEach(it -> it.mount(2));
            assertEquals(sums, clients.stream().map(Client::sums).toList());
        }
        clients.forEach(Client::unmount);
        stop();
        for (Client client : clients) {
            String flat = directory.resolve("flat.raw").toString();
            Tool.succeed(
                    "img",
                    "convert",
                    "--force",
                    "-O",
                    "raw",
                    "%s/ip-%s.qcow2".formatted(overlays, client.address()),
                    flat);
            Peer.run("/sbin/e2fsck", "-fn", flat).expectSuccess();
        }

        serve("-xroot", "--listen=127.0.0.1:" + port, "--temporary-overlays", template);
        for (int round = 0; round < 2; round++) {
            clients.forEach(it -> it.mount(1));
            for (Client client : clients) {
                assertEquals(pristine, client.sums());
                assertEquals(2, client.writeFile().lines().count());
            }
            clients.forEach(Client::unmount);
        }
        clients.forEach(it -> assertEquals("", it.guest().run("dmesg | grep -E 'EXT4-fs (error|warning)' || true")));
        assertEquals(-1, Files.mismatch(original, template));
    }

    /// QEMU connects from 127.0.0.1 for every guest, so each gets a relay with another source address.
    private Client boot(String address) throws IOException {
        InetAddress loopback = InetAddress.ofLiteral("127.0.0.1");
        ServerSocket relay = opened.add(new ServerSocket(0, 0, loopback));
        Thread.ofPlatform().daemon().start(() -> {
            try {
                while (true) {
                    Socket guest = relay.accept();
                    Socket target = new Socket(loopback, port, InetAddress.getByName(address), 0);
                    forward(guest, target);
                    forward(target, guest);
                }
            } catch (IOException _) {
                // The test has closed the relay.
            }
        });
        return new Client(opened.add(KernelGuest.boot()), address, relay.getLocalPort());
    }

    private static void forward(Socket from, Socket to) {
        Thread.ofPlatform().daemon().start(() -> {
            try (from;
                    to) {
                to.setTcpNoDelay(true);
                from.getInputStream().transferTo(to.getOutputStream());
            } catch (IOException _) {
                // The other direction has closed both sockets.
            }
        });
    }
}
