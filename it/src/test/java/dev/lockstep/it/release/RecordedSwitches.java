package dev.lockstep.it.release;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.lockstep.block.file.ImageIdentity;
import dev.lockstep.qmp.Json;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.attribute.BasicFileAttributes;
import java.nio.file.attribute.FileTime;
import java.util.List;
import java.util.UUID;
import java.util.regex.Matcher;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import java.util.zip.CRC32C;
import tools.jackson.databind.node.ObjectNode;

/// Makes unpacked switch records of version 1 describe the unpacked files, as in an upgrade in place. Only the paths,
/// the files' identities and the checksums change, and the overlays' absolute backing names.
/// It uses none of the program's code for records.
final class RecordedSwitches {
    /// A scenario's directory, as `record-files` names it.
    private static final Pattern RECORDED_DIRECTORY = Pattern.compile("/tmp/tmp\\.\\w+/[\\w-]+");

    /// The fields of a qcow2 header that locate the backing file's name.
    private static final int BACKING_OFFSET_AT = 8;

    private static final int BACKING_LENGTH_AT = 16;

    private RecordedSwitches() {}

    /// Updates the marks and overlays in and below a directory, and the marks' copies in its subdirectory `state`.
    static void adopt(Path directory) throws IOException {
        Path stored = directory.resolve("state/switches");
        for (Path overlay : list(directory, ".qcow2")) {
            renameBacking(overlay, directory);
        }
        for (Path mark : list(directory, ".switched")) {
            write(mark, read(mark, directory));
        }
        for (Path copy : list(stored, ".json")) {
            ObjectNode record = read(copy, directory);
            UUID key =
                    UUID.nameUUIDFromBytes(record.at("/image/name").asString().getBytes(UTF_8));
            write(Files.move(copy, stored.resolve(key + ".json")), record);
        }
    }

    private static List<Path> list(Path directory, String suffix) throws IOException {
        try (Stream<Path> files = Files.walk(directory)) {
            return files.filter(it -> it.toString().endsWith(suffix)).toList();
        }
    }

    private static void renameBacking(Path overlay, Path directory) throws IOException {
        ByteBuffer image = ByteBuffer.wrap(Files.readAllBytes(overlay));
        int at = Math.toIntExact(image.getLong(BACKING_OFFSET_AT));
        String recorded = new String(image.array(), at, image.getInt(BACKING_LENGTH_AT), UTF_8);
        byte[] name = relocate(recorded, directory).getBytes(UTF_8);
        image.putInt(BACKING_LENGTH_AT, name.length).put(at, name);
        FileTime modified = Files.getLastModifiedTime(overlay);
        Files.setLastModifiedTime(Files.write(overlay, image.array()), modified);
    }

    private static String relocate(String text, Path directory) {
        return RECORDED_DIRECTORY.matcher(text).replaceAll(Matcher.quoteReplacement(directory.toString()));
    }

    private static ObjectNode read(Path file, Path directory) throws IOException {
        return (ObjectNode) Json.parse(relocate(Files.readString(file), directory));
    }

    private static void write(Path file, ObjectNode record) throws IOException {
        record.put("file", identity(file)).remove("crc32c");
        for (String key : List.of("image", "current")) {
            ObjectNode image = (ObjectNode) record.required(key);
            image.put("identity", identity(Path.of(image.path("name").asString())));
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
