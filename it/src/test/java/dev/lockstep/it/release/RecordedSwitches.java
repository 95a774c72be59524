package dev.lockstep.it.release;

import static java.nio.charset.StandardCharsets.UTF_8;

import com.fasterxml.jackson.databind.node.ObjectNode;
import dev.lockstep.block.file.ImageIdentity;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.nio.file.DirectoryStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.BasicFileAttributes;
import java.util.List;
import java.util.UUID;
import java.util.stream.StreamSupport;
import java.util.zip.CRC32C;

/// Makes unpacked switch records of version 1 describe the unpacked files, as in an upgrade in place. Only the paths,
/// the files' identities and the checksums change. It uses none of the program's code for records.
final class RecordedSwitches {
    private RecordedSwitches() {}

    /// Updates the marks in a directory, and their copies in its subdirectory `state`.
    static void adopt(Path directory) throws IOException {
        Path stored = directory.resolve("state/switches");
        for (Path mark : list(directory, "*.switched")) {
            write(mark, read(mark, directory));
        }
        for (Path copy : list(stored, "*.json")) {
            ObjectNode record = read(copy, directory);
            UUID key = UUID.nameUUIDFromBytes(record.at("/image/name").asText().getBytes(UTF_8));
            write(Files.move(copy, stored.resolve(key + ".json")), record);
        }
    }

    private static List<Path> list(Path directory, String pattern) throws IOException {
        try (DirectoryStream<Path> files = Files.newDirectoryStream(directory, pattern)) {
            return StreamSupport.stream(files.spliterator(), false).toList();
        }
    }

    private static ObjectNode read(Path file, Path directory) throws IOException {
        String text = Files.readString(file);
        Path recorded = Path.of(Json.parse(text).at("/image/name").asText()).resolveSibling("");
        return (ObjectNode) Json.parse(text.replace(recorded.toString(), directory.toString()));
    }

    private static void write(Path file, ObjectNode record) throws IOException {
        record.put("file", identity(file)).remove("crc32c");
        for (String key : List.of("image", "current")) {
            ObjectNode image = (ObjectNode) record.required(key);
            image.put("identity", identity(Path.of(image.path("name").asText())));
        }
        CRC32C checksum = new CRC32C();
        checksum.update(record.toString().getBytes(UTF_8));
        Files.writeString(file, record.put("crc32c", checksum.getValue()) + "\n");
    }

    private static String identity(Path file) throws IOException {
        String inode = "file (ino=%s)".formatted(Files.getAttribute(file, "unix:ino"));
        return ImageIdentity.reportsBirthTime(file)
                ? inode + ", made "
                        + Files.readAttributes(file, BasicFileAttributes.class).creationTime()
                : inode;
    }
}
