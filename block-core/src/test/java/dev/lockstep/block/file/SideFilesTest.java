package dev.lockstep.block.file;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.NeedsRoot;
import dev.lockstep.block.intent.WriteIntentFile;
import dev.lockstep.block.journal.LocalDirectory;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.PosixFilePermissions;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

class SideFilesTest {
    @TempDir
    private Path directory;

    private static String mode(Path file) throws IOException {
        return PosixFilePermissions.toString(Files.getPosixFilePermissions(file));
    }

    @Test
    void new_files_and_directories_follow_the_mode_of_the_image_and_existing_ones_keep_theirs() throws IOException {
        Path image = Files.createFile(directory.resolve("d.raw"));
        Files.setPosixFilePermissions(image, PosixFilePermissions.fromString("r--rw----"));
        Path log = directory.resolve("d.raw.log");
        WriteIntentFile.open(log, 1 << 20).close();
        assertEquals("rw-rw----", mode(log));
        assertEquals("rw-rw----", mode(SideFiles.createIfMissing(directory.resolve("d.raw.log.label"))));
        Path buffers = SideFiles.createDirectories(directory.resolve("all/buffers"), image);
        assertEquals(List.of("rwxrwx---", "rwxrwx---"), List.of(mode(buffers), mode(directory.resolve("all"))));

        Files.setPosixFilePermissions(log, PosixFilePermissions.fromString("rw-------"));
        assertEquals("rw-------", mode(SideFiles.createIfMissing(log, image)));
        assertEquals("rw-------", mode(SideFiles.createIfMissing(directory.resolve("of a remote disk"), null)));
    }

    @Test
    @NeedsRoot
    void files_without_an_image_belong_to_the_owner_of_their_directory() throws IOException {
        Files.setAttribute(directory, "unix:uid", 65534);
        LocalDirectory journal = LocalDirectory.open(directory.resolve("hub/vm1"));
        journal.create("segment").close();
        journal.store("list", "text");
        journal.storeSequence(1, false);
        for (String name : List.of("hub", "hub/vm1", "hub/vm1/segment", "hub/vm1/list", "hub/vm1.sequence")) {
            assertEquals(65534, Files.getAttribute(directory.resolve(name), "unix:uid"), name);
        }
        assertEquals("rwx------", mode(journal.path()));
    }
}
