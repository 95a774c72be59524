package dev.lockstep.it.vm;

import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.TimeLimits;
import dev.lockstep.nbd.Deadline;
import java.io.BufferedReader;
import java.io.IOException;
import java.net.UnixDomainSocketAddress;
import java.nio.channels.Channels;
import java.nio.channels.ClosedChannelException;
import java.nio.channels.SocketChannel;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.List;

/// Reads and writes a guest's physical addresses as its CPU does, through QEMU's test protocol.
record Qtest(Path socket) {
    /// Returns the arguments that make QEMU listen.
    List<String> arguments() {
        return List.of(
                "-chardev",
                "socket,id=qtest,server=on,wait=off,path=" + socket,
                "-object",
                "qtest,id=qtest,chardev=qtest,log=none");
    }

    int read(long address) throws IOException {
        return Long.decode(execute("readb 0x%x".formatted(address))).intValue();
    }

    /// Programs one byte of a flash chip, and returns the chip to its read mode.
    void program(long address, int value) throws IOException {
        for (int cycle : new int[] {0x40, value, 0xff}) {
            execute("writeb 0x%x 0x%x".formatted(address, cycle));
        }
    }

    void fill(long address, long bytes) throws IOException {
        execute("memset 0x%x 0x%x 0x5a".formatted(address, bytes));
    }

    private String execute(String command) throws IOException {
        try (SocketChannel channel = SocketChannel.open(UnixDomainSocketAddress.of(socket));
                Deadline _ = Deadline.closing(VmHost.TIMEOUT, channel)) {
            channel.write(StandardCharsets.US_ASCII.encode(command + "\n"));
            String reply = String.valueOf(
                    new BufferedReader(Channels.newReader(channel, StandardCharsets.US_ASCII)).readLine());
            assertTrue(reply.startsWith("OK"), reply);
            return reply.substring(2).strip();
        } catch (ClosedChannelException _) {
            throw TimeLimits.exceeded("QEMU did not reply to " + command);
        }
    }
}
