package dev.lockstep.it.vm;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.fail;

import dev.lockstep.block.TimeLimits;
import dev.lockstep.it.Peer;
import dev.lockstep.nbd.Deadline;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.net.UnixDomainSocketAddress;
import java.nio.ByteBuffer;
import java.nio.ByteOrder;
import java.nio.channels.Channels;
import java.nio.channels.ClosedChannelException;
import java.nio.channels.SocketChannel;
import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.regex.Matcher;
import java.util.regex.Pattern;

/// The serial console of the guest of `it/rigs/colo-guest.c`, which checks its files against its memory.
final class LinuxGuestConsole implements AutoCloseable {
    private static final int FILES = 48;
    private static final int PATTERN_FACTOR = 0x9e3779b1;

    private final SocketChannel socket;
    private final BufferedReader reader;
    private final List<String> lines = new ArrayList<>();

    LinuxGuestConsole(Path path) throws IOException {
        socket = SocketChannel.open(UnixDomainSocketAddress.of(path));
        reader =
                new BufferedReader(new InputStreamReader(Channels.newInputStream(socket), StandardCharsets.ISO_8859_1));
    }

    /// Creates a disk with an empty ext4 file system.
    static void format(Path disk) {
        Peer.run(
                        "mkfs.ext4",
                        "-q",
                        "-b",
                        "4096",
                        "-E",
                        "lazy_itable_init=0,lazy_journal_init=0",
                        disk.toString(),
                        "32M")
                .expectSuccess();
    }

    /// Waits until the guest has created all its files, and overwrites them in place.
    void awaitOverwriting() throws IOException {
        while (Integer.parseInt(expect("step (\\d+) bad 0").group(1)) <= FILES) {
            lines.clear();
        }
    }

    /// Has the guest read all files from its disk and continue to work.
    void verify() throws IOException {
        send("v");
        assertEquals("0", expect("verified at \\d+ bad (\\d+)").group(1), "wrong files");
        assertEquals("0", expect("step \\d+ bad (\\d+)").group(1), "wrong files");
    }

    /// Has the guest unmount its disk, and returns the content that it expects in each file.
    Map<String, byte[]> unmount() throws IOException {
        send("q");
        assertEquals("0", expect("verified at \\d+ bad (\\d+)").group(1), "wrong files");
        Map<String, byte[]> files = new TreeMap<>();
        while (files.size() < FILES) {
            Matcher file = expect("file (f\\d+) (\\d+) (\\d+)");
            ByteBuffer content =
                    ByteBuffer.allocate(Integer.parseInt(file.group(3))).order(ByteOrder.LITTLE_ENDIAN);
            for (int word = Integer.parseUnsignedInt(file.group(2)) * PATTERN_FACTOR; content.hasRemaining(); word++) {
                content.putInt(word);
            }
            files.put(file.group(1), content.array());
        }
        assertEquals("0", expect("unmounted (-?\\d+)").group(1));
        return files;
    }

    private void send(String order) throws IOException {
        socket.write(StandardCharsets.US_ASCII.encode(order));
    }

    private Matcher expect(String regex) throws IOException {
        Pattern pattern = Pattern.compile(regex);
        try (Deadline _ = Deadline.closing(VmHost.TIMEOUT, socket)) {
            for (String line = reader.readLine(); line != null; line = reader.readLine()) {
                lines.add(line);
                assertFalse(line.matches(".*(BAD|EXT4-fs error|I/O error|Kernel panic).*"), "wrong files: " + line);
                Matcher matcher = pattern.matcher(line);
                if (matcher.matches()) {
                    return matcher;
                }
            }
        } catch (ClosedChannelException _) {
            throw TimeLimits.exceeded("the console did not print '%s': %s".formatted(regex, lastLines()));
        }
        return fail("the console ended before '%s': %s".formatted(regex, lastLines()));
    }

    private List<String> lastLines() {
        return lines.subList(Math.max(0, lines.size() - 20), lines.size());
    }

    @Override
    public void close() throws IOException {
        socket.close();
    }
}
