package dev.lockstep.colo.store;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.colo.Disks;
import dev.lockstep.colo.machine.DiskIdentity;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.FileTime;
import java.util.List;
import java.util.OptionalLong;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// How a node recognises a file below a filter and a format.
class FilteredDiskMarksTest {
    private static final int SIZE = 4096;
    private static final List<Long> SIZES = List.of((long) SIZE);

    private Path file;
    private String name;

    @BeforeEach
    void create(@TempDir Path directory) throws IOException {
        file = Files.write(directory.resolve("disk"), new byte[SIZE]);
        name = "json:{'driver':'copy-on-read','file':{'driver':'raw','file':{'driver':'file','filename':'%s'}}}"
                .replace('\'', '"')
                .formatted(file);
    }

    private DiskMarks marks() throws IOException {
        return DiskMarks.read(new Disks(List.of(new Disks.Disk("", name, null))));
    }

    private DiskIdentity compare(String recorded) throws IOException {
        List<String> lines = marks().normalize(recorded, OptionalLong.empty());
        marks().checkSettings(lines);
        return marks().compare(lines, SIZES);
    }

    @Test
    void the_file_is_recognised_and_another_one_is_not() throws IOException {
        String recorded = marks().text();
        assertEquals(DiskIdentity.SAME, compare(recorded));

        Files.copy(Files.move(file, file.resolveSibling("old")), file);

        assertEquals(DiskIdentity.CHANGED, compare(recorded));
    }

    @Test
    void a_change_after_the_stop_is_noticed() throws IOException {
        String recorded = marks().text() + marks().modificationTimes(marks().text(), SIZES);
        assertEquals(DiskIdentity.SAME, compare(recorded));

        Files.setLastModifiedTime(file, FileTime.fromMillis(1000));

        assertEquals(DiskIdentity.CHANGED, compare(recorded));
    }

    @Test
    void a_disk_that_a_release_has_recorded_by_its_name_does_not_count_as_replaced() throws IOException {
        assertEquals(DiskIdentity.UNKNOWN, compare("disk " + name));
    }

    @ParameterizedTest
    @ValueSource(
            strings = {
                "json:{'driver':'raw','file':{'driver':'raw','offset':%d,'file':%s}}",
                "json:{'driver':'raw','offset':%d,'file':{'driver':'copy-on-read','file':%s}}"
            })
    void a_file_with_a_window_is_recognised_and_another_window_is_rejected(String window) throws IOException {
        String protocol = "{'driver':'file','filename':'%s'}".formatted(file);
        name = window.formatted(512, protocol).replace('\'', '"');
        String recorded = marks().text() + marks().settingLines(List.of());
        String byRelease = "disk " + name;
        assertEquals(DiskIdentity.SAME, compare(recorded));
        assertEquals(DiskIdentity.UNKNOWN, compare(byRelease));

        name = window.formatted(1024, protocol).replace('\'', '"');

        String error = assertThrows(IOException.class, () -> compare(recorded)).getMessage();
        assertTrue(error.contains("at offset=1024: this node has used it at offset=512"), error);
        assertEquals(DiskIdentity.CHANGED, compare(byRelease));
    }

    @Test
    void the_window_of_a_modified_file_is_still_required() throws IOException {
        String whole = name;
        name = "json:{'driver':'raw','offset':512,'file':{'driver':'file','filename':'%s'}}"
                .replace('\'', '"')
                .formatted(file);
        String recorded =
                marks().text() + marks().settingLines(List.of()) + marks().modificationTimes(marks().text(), SIZES);
        Files.setLastModifiedTime(file, FileTime.fromMillis(1000));

        name = whole;

        String error = assertThrows(IOException.class, () -> compare(recorded)).getMessage();
        assertTrue(error.contains("at offset=0: this node has used it at offset=512"), error);
    }

    @Test
    void a_window_that_a_release_has_not_recorded_is_accepted() throws IOException {
        name = "json:{'driver':'raw','offset':512,'file':{'driver':'file','filename':'%s'}}"
                .replace('\'', '"')
                .formatted(file);

        assertEquals(DiskIdentity.SAME, compare(marks().text() + "format raw\n"));
    }
}
