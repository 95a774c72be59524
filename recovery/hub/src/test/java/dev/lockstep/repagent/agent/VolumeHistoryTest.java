package dev.lockstep.repagent.agent;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNotEquals;

import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.image.Drivers;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.OpenImage;
import dev.lockstep.repagent.DiskContent;
import dev.lockstep.repagent.FileState;
import dev.lockstep.repagent.Message.HistoryRes;
import dev.lockstep.repagent.Message.Welcome;
import dev.lockstep.repagent.Position;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.time.InstantSource;
import java.util.List;
import java.util.UUID;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

class VolumeHistoryTest {
    private static final UUID GENERATION = new UUID(1, 2);
    private static final int MIB = 1 << 20;

    private final SendQueue outgoing = new SendQueue(InstantSource.system(), MIB);

    @TempDir(factory = MemoryTempDir.class)
    private Path directory;

    private Volume open(String name, int bytes) throws IOException {
        return new Volume(name, new Gate(new MemoryDevice(bytes)), directory.resolve("log"), () -> {});
    }

    /// Reopens a grown disk.
    private HistoryRes reopen(String name) throws IOException {
        Volume volume = open(name, 8 * MIB);
        HistoryRes reply = volume.history.report(0);
        volume.closeLog();
        return reply;
    }

    @Test
    void the_position_and_an_outside_write_are_remembered_for_one_volume() throws IOException {
        Volume volume = open("V1", MIB);
        volume.history.join(new Welcome(1, GENERATION, 10, false, 3, 4), outgoing);
        volume.history.acknowledge(20);
        volume.history.checkpoint(outgoing);
        volume.history.checkFiles(true, outgoing);
        volume.closeLog();

        assertEquals(
                new HistoryRes("V1", GENERATION, new Position(3, 4, 20), FileState.CHANGED, DiskContent.BLANK),
                reopen("V1"));
        assertNotEquals(3, reopen("V2").position().history());
    }

    private interface Run {
        void on(Volume volume) throws IOException;
    }

    private void run(Path file, Run run) throws IOException {
        try (OpenImage image =
                OpenImage.open(new ImageSpec(file.toString(), "raw", false), Inherited.NOTHING, Drivers.all())) {
            Volume volume = new Volume("V1", image.connect(false), directory.resolve("log"), () -> {});
            volume.history.checkFiles(false, outgoing);
            run.on(volume);
            volume.closeLog();
        }
    }

    @ParameterizedTest
    @CsvSource({
        "link, UNTOUCHED, 4",
        "rename, UNTOUCHED, 4",
        "copy, CHANGED, 8",
        "replace, CHANGED, 8",
        "overwrite, OTHER_DATA, 8"
    })
    void other_files_are_compared_in_full(String change, FileState expected, int comparedMib) throws IOException {
        Path old = Files.write(directory.resolve("a.raw"), new byte[8 * MIB]);
        Welcome welcome = new Welcome(1, GENERATION, 10, false, 3, 4);
        run(old, volume -> {
            volume.history.join(welcome, outgoing);
            volume.log.clear(1);
            volume.maintain(outgoing, true);
        });
        Path other = directory.resolve("b.raw");
        Path file = switch (change) {
            case "link" -> Files.createSymbolicLink(other, old);
            case "rename" -> Files.move(old, other);
            case "copy" -> Files.copy(old, other);
            case "overwrite" -> Files.writeString(old, "x".repeat(8 * MIB));
            default -> Files.move(Files.copy(old, other), old, StandardCopyOption.REPLACE_EXISTING);
        };
        // The evidence outlasts a run that does not reach the hub.
        run(file, volume -> volume.maintain(outgoing, true));
        run(file, volume -> {
            assertEquals(expected, volume.history.report(0).files());
            volume.history.join(welcome, outgoing);
            assertEquals((long) comparedMib * MIB, volume.staleBytes());
        });
    }

    @Test
    void a_device_without_a_serial_number_is_known_by_its_link_after_a_reboot() throws IOException {
        Path link = Files.createSymbolicLink(directory.resolve("vm1"), Path.of("/dev/null"));
        int before = VolumeHistory.identify(List.of(link.toString()));
        Files.delete(link);
        Files.createSymbolicLink(link, Path.of("/dev/zero"));
        assertEquals(before, VolumeHistory.identify(List.of(link.toString())));
    }

    @Test
    void a_hub_without_tokens_that_has_lost_writes_gets_everything() throws IOException {
        Volume volume = open("V1", MIB);
        volume.history.join(new Welcome(1, GENERATION, 10, false, 0, 0), outgoing);
        volume.stale.clear();
        volume.history.join(new Welcome(1, GENERATION, 20, false, 0, 0), outgoing);
        assertEquals(0, volume.staleBytes());
        volume.history.join(new Welcome(1, GENERATION, 19, false, 0, 0), outgoing);
        assertEquals(MIB, volume.staleBytes());
        volume.closeLog();
    }
}
