package dev.lockstep.cli;

import static org.junit.jupiter.api.Assertions.assertArrayEquals;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.block.Rounds;
import dev.lockstep.block.Seeds;
import dev.lockstep.block.Slow;
import java.io.IOException;
import java.nio.file.Files;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Map;
import java.util.Random;
import org.junit.jupiter.api.Test;

/// Runs random `img` commands on a qcow2 image above a base of any format. After each command, the disk and all its
/// internal snapshots must have the contents of a model.
class ImgSequenceTest extends ImgFixture {
    private static final int SECTORS_MAX = 600;
    private static final List<String> LAYERS =
            List.of("compat=1.1", "cluster_size=512", "cluster_size=256k", "extended_l2=on");
    private static final List<String> BASES = List.of(
            "raw", "qcow2", "qcow2 -o compat=0.10", "qed", "qcow", "vdi", "vmdk", "parallels", "vpc -o force_size=on");

    private final Random random = new Random(Seeds.get());
    private final Map<String, byte[]> snapshots = new LinkedHashMap<>();
    private final List<String> history = new ArrayList<>();
    private byte[] disk = new byte[0];
    private int names;

    @Test
    @Slow
    void each_command_changes_only_the_data_that_it_is_meant_to() throws IOException {
        for (int round = 0; round < Rounds.of(20); round++) {
            snapshots.clear();
            history.clear();
            disk = randomDisk();
            require("img create -q --force -f qcow2 -o %s %s @top".formatted(pick(LAYERS), base(disk)));
            for (int step = 0; step < 12; step++) {
                step();
                verify("", disk);
                for (var snapshot : snapshots.entrySet()) {
                    verify("-l " + snapshot.getKey() + " ", snapshot.getValue());
                }
            }
            require("img check -q @top");
        }
    }

    private void step() throws IOException {
        switch (random.nextInt(8)) {
            case 0, 1 -> write();
            case 2 -> {
                disk = Arrays.copyOf(disk, randomSize());
                require("img resize -q --shrink @top " + disk.length);
            }
            case 3 -> {
                String name = "s" + names++;
                require("img snapshot -c %s @top".formatted(name));
                snapshots.put(name, disk.clone());
            }
            case 4 -> {
                if (!snapshots.isEmpty()) {
                    String name = pick(List.copyOf(snapshots.keySet()));
                    require("img snapshot -a %s @top".formatted(name), "img snapshot -d %s @top".formatted(name));
                    disk = snapshots.remove(name);
                }
            }
            case 5 -> changeBelow("img rebase %s @top".formatted(random.nextInt(3) == 0 ? "-b " : base(randomDisk())));
            case 6 -> {
                // The base is large enough, because most formats cannot grow.
                changeBelow("img rebase %s @top".formatted(base(Arrays.copyOf(disk, 512 * SECTORS_MAX))));
                history.add("commit");
                int _ = img("commit -q @top");
            }
            default -> {
                byte[] source = randomDisk();
                source = Arrays.copyOf(source, Math.min(source.length, disk.length));
                Files.write(directory.resolve("source"), source);
                require("img convert --force -n %s-f raw -O qcow2 @source @top"
                        .formatted(pick(List.of("", "-W ", "-S 0 "))));
                System.arraycopy(source, 0, disk, 0, source.length);
            }
        }
    }

    /// Runs a command that may be rejected for the sake of a snapshot.
    private void changeBelow(String command) {
        history.add(command);
        assertTrue(run(command) == 0 || !snapshots.isEmpty(), history::toString);
    }

    private void write() {
        int from = 512 * random.nextInt(disk.length / 512);
        int to = Math.min(disk.length, from + randomSize() / 2 / 512 * 512 + 512);
        int pattern = random.nextBoolean() ? 0 : 1 + random.nextInt(255);
        String request = "write -q %s %d %d".formatted(pattern == 0 ? "-z" : "-P " + pattern, from, to - from);
        history.add(request);
        assertEquals(0, Main.commandLine("io").execute("io", "-c", request, directory + "/top"), history::toString);
        Arrays.fill(disk, from, to, (byte) pattern);
    }

    /// Creates a backing image, and returns the options that name it.
    private String base(byte[] contents) throws IOException {
        String name = "base" + names++;
        String options = pick(BASES);
        Files.write(directory.resolve("source"), contents);
        require("img convert --force -f raw -O %s @source @%s".formatted(options, name));
        return "-b %s -F %s".formatted(name, options.split(" ", -1)[0]);
    }

    /// A snapshot of a disk that has grown since has the disk's present size.
    private void verify(String options, byte[] expected) throws IOException {
        assertEquals(0, img("convert --force " + options + "@top @copy"), history::toString);
        byte[] copy = Files.readAllBytes(directory.resolve("copy"));
        assertEquals(Math.max(expected.length, disk.length), copy.length, history::toString);
        assertArrayEquals(expected, Arrays.copyOf(copy, expected.length), () -> options + history);
    }

    private void require(String... commands) {
        for (String command : commands) {
            history.add(command);
            assertEquals(0, run(command), history::toString);
        }
    }

    private byte[] randomDisk() {
        byte[] bytes = new byte[randomSize()];
        random.nextBytes(bytes);
        int from = random.nextInt(bytes.length);
        Arrays.fill(bytes, from, random.nextInt(from, bytes.length), (byte) 0);
        return bytes;
    }

    private int randomSize() {
        return 512 * (1 + random.nextInt(SECTORS_MAX));
    }

    private String pick(List<String> choices) {
        return choices.get(random.nextInt(choices.size()));
    }
}
