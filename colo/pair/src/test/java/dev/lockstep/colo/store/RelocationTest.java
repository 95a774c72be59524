package dev.lockstep.colo.store;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.colo.Disks;
import dev.lockstep.colo.machine.DiskIdentity;
import dev.lockstep.colo.machine.DurableRecord;
import dev.lockstep.colo.machine.Enrolment;
import dev.lockstep.colo.machine.Identity;
import dev.lockstep.colo.machine.Nonce;
import dev.lockstep.colo.machine.Standing;
import java.io.IOException;
import java.nio.file.CopyOption;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardCopyOption;
import java.nio.file.attribute.FileTime;
import java.time.Instant;
import java.util.List;
import java.util.Optional;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class RelocationTest {
    private static final String IMAGE = "disk.raw";
    private static final FileTime LAST_WRITE = FileTime.from(Instant.parse("2020-01-01T00:00:00.5Z"));
    private static final Optional<Enrolment> MEMBER = Optional.of(new Enrolment("a", Optional.empty()));

    @TempDir
    private Path directory;

    private static StateFile open(Path home) throws IOException {
        long size = Files.size(home.resolve(IMAGE));
        return StateFile.open(
                home.resolve("state"), DiskMarks.read(Disks.lone(home.resolve(IMAGE), null)), () -> List.of(size));
    }

    private static DiskIdentity identity(Path home) throws IOException {
        try (StateFile file = open(home)) {
            return file.diskIdentity();
        }
    }

    /// Returns the directory of a node that has ended.
    private Path node(Optional<Enrolment> enrolment, boolean crashed) throws IOException {
        Path home = Files.createTempDirectory(directory, "node");
        Files.setLastModifiedTime(Files.write(home.resolve(IMAGE), new byte[1024]), LAST_WRITE);
        String whileRunning;
        try (StateFile file = open(home)) {
            DurableRecord record =
                    new DurableRecord(Standing.FOLLOWING, Identity.first(new Nonce(1, 2)), crashed, true);
            file.store(record, DiskIdentity.SAME, Optional.empty(), enrolment, 1, 0);
            whileRunning = Files.readString(home.resolve("state"));
        }
        if (crashed) {
            Files.writeString(home.resolve("state"), whileRunning);
        }
        for (String slot : List.of("state.0", "state.1")) {
            Files.setLastModifiedTime(home.resolve(slot), LAST_WRITE);
        }
        return home;
    }

    private Path copy(Path home, CopyOption... options) throws IOException {
        Path target = Files.createTempDirectory(directory, "copy");
        for (String name : List.of(IMAGE, "state", "state.0", "state.1")) {
            Files.copy(home.resolve(name), target.resolve(name), options);
        }
        return target;
    }

    private void replaceImage(Path home) throws IOException {
        Path image = home.resolve(IMAGE);
        Path backup = Files.copy(image, directory.resolve("backup"), StandardCopyOption.COPY_ATTRIBUTES);
        Files.move(backup, image, StandardCopyOption.REPLACE_EXISTING);
    }

    @Test
    void a_stopped_member_is_moved_with_its_times() throws IOException {
        Path moved = copy(node(MEMBER, false), StandardCopyOption.COPY_ATTRIBUTES);
        assertEquals(DiskIdentity.SAME, identity(moved));
        assertEquals(DiskIdentity.SAME, identity(moved));
        assertEquals(DiskIdentity.CHANGED, identity(copy(moved)), "only checksums can show that this is no blank disk");
        replaceImage(moved);
        assertEquals(DiskIdentity.CHANGED, identity(moved));
    }

    @Test
    void a_copy_may_keep_only_the_seconds_of_a_time() throws IOException {
        Path moved = copy(node(MEMBER, false));
        Files.setLastModifiedTime(
                moved.resolve(IMAGE), FileTime.from(LAST_WRITE.toInstant().minusMillis(500)));
        assertEquals(DiskIdentity.SAME, identity(moved));
    }

    @Test
    void a_crashed_member_is_moved_only_if_the_copy_began_after_its_last_store() throws IOException {
        Path crashed = node(MEMBER, true);
        assertEquals(DiskIdentity.SAME, identity(copy(crashed, StandardCopyOption.COPY_ATTRIBUTES)));
        Path whileRunning = copy(crashed, StandardCopyOption.COPY_ATTRIBUTES);
        Files.setLastModifiedTime(
                whileRunning.resolve("state.1"), FileTime.from(Instant.now().plusSeconds(10)));
        assertEquals(DiskIdentity.CHANGED, identity(whileRunning));
        Path blank = copy(crashed, StandardCopyOption.COPY_ATTRIBUTES);
        Files.write(blank.resolve(IMAGE), new byte[1024]);
        assertEquals(DiskIdentity.CHANGED, identity(blank));
    }

    @Test
    void an_older_or_shorter_image_is_not_a_copy() throws IOException {
        Path older = copy(node(MEMBER, false));
        Files.setLastModifiedTime(
                older.resolve(IMAGE), FileTime.from(LAST_WRITE.toInstant().minusSeconds(1)));
        assertEquals(DiskIdentity.CHANGED, identity(older));
        Path shorter = copy(node(MEMBER, false));
        Files.setLastModifiedTime(Files.write(shorter.resolve(IMAGE), new byte[512]), LAST_WRITE);
        assertEquals(DiskIdentity.CHANGED, identity(shorter));
    }

    @Test
    void a_move_does_not_hide_a_replacement_that_has_been_noticed() throws IOException {
        Path home = node(MEMBER, false);
        replaceImage(home);
        assertEquals(DiskIdentity.CHANGED, identity(home));
        assertEquals(DiskIdentity.CHANGED, identity(copy(home, StandardCopyOption.COPY_ATTRIBUTES)));
    }

    @Test
    void the_copy_of_a_pair_needs_checksums_only_after_a_crash() throws IOException {
        for (boolean crashed : List.of(false, true)) {
            try (StateFile file = open(copy(node(Optional.empty(), crashed), StandardCopyOption.COPY_ATTRIBUTES))) {
                assertEquals(crashed ? DiskIdentity.CHANGED : DiskIdentity.SAME, file.diskIdentity());
            }
        }
    }
}
