package dev.lockstep.cli.backup;

import dev.lockstep.qmp.ErrorClass;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Objects;
import java.util.Set;
import java.util.UUID;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;

/// The backing files and the data file of a disk, which can change without a mark in its dirty bitmaps.
///
/// An increment needs evidence that each is unchanged. A regular backing file has a version. Storage that the server
/// writes, or has written before a snapshot, is its own until the image is closed. Other storage is unverified.
///
/// The names of two empty bitmaps describe the files at the time of a backup. The state marker is persistent, and
/// exists if there are such files. The chain marker ends when the image is closed. While it exists, other file names
/// are the result of a snapshot or a job, which keep the disk's data, or of a reopen, which marks the whole disk.
///
/// @param files the result of `query-backing-files`, from the bottom of the chain
/// @param hasJob whether an operation of `lockstep disk` may be writing to them
/// @param isAssumed whether the user confirms that the files without a version are unchanged
record BackingFiles(List<JsonNode> files, boolean hasJob, boolean isAssumed) {
    /// Separates the name of a backup's bitmap from the rest of a marker's name.
    static final String MARKER = "-backing-";

    private static final String STATE = MARKER + "state-";
    private static final String CHAIN = MARKER + "chain-";

    static BackingFiles of(Server server, String node, boolean hasJob, boolean isAssumed)
            throws IOException, InterruptedException {
        List<JsonNode> files;
        try {
            files = server.execute("query-backing-files", Json.object().put("node-name", node))
                    .valueStream()
                    .toList();
        } catch (QmpException e) {
            if (e.errorClass() != ErrorClass.COMMAND_NOT_FOUND) {
                throw e;
            }
            // QEMU lacks the command, so only the name of the first backing file is known.
            JsonNode name = server.nodes().getOrDefault(node, Json.object()).path("backing_file");
            files = name.isString() ? List.of(Json.object().put("filename", name.asString())) : List.of();
        }
        return new BackingFiles(files, hasJob, isAssumed);
    }

    private static String digest(List<JsonNode> files, String... keys) {
        StringBuilder text = new StringBuilder();
        files.forEach(
                file -> List.of(keys).forEach(key -> text.append(file.path(key)).append('\n')));
        return UUID.nameUUIDFromBytes(text.toString().getBytes(StandardCharsets.UTF_8))
                .toString();
    }

    /// Returns the name of the state marker, or null if there is none.
    @Nullable
    String stateMarker(String bitmap) {
        return files.isEmpty() ? null : bitmap + STATE + digest(files, "filename", "version");
    }

    /// Returns the name of the chain marker. There is none if a file is unverified, since a job could copy its changes.
    @Nullable
    String chainMarker(String bitmap) {
        return unverified(true) != null ? null : chainPrefix(bitmap, backing()) + digest(backing(), "version");
    }

    private static String chainPrefix(String bitmap, List<JsonNode> backing) {
        return bitmap + CHAIN + digest(backing, "filename") + "-";
    }

    private List<JsonNode> backing() {
        return files.stream()
                .filter(file -> !file.path("role").asString().equals("data-file"))
                .toList();
    }

    private @Nullable String unverified(boolean hasStayedOpen) {
        return files.stream()
                .filter(file -> !isAssumed && !file.hasNonNull("version"))
                .filter(file -> !(hasStayedOpen && file.path("own").asBoolean()))
                .map(file -> file.path("filename").asString())
                .findFirst()
                .orElse(null);
    }

    /// Returns why the files may have changed since a bitmap was added, or null if they have not.
    ///
    /// @param bitmaps the names of all bitmaps of the disk
    @Nullable
    String obstacle(String disk, String bitmap, Set<String> bitmaps) {
        String chain = find(bitmaps, bitmap + CHAIN);
        String unverified = unverified(chain != null);
        if (unverified != null) {
            return "%s reads from %s, whose changes the server cannot detect. If no other program writes there, pass --assume-unchanged"
                    .formatted(disk, unverified);
        }
        boolean isSame = chain == null
                ? Objects.equals(find(bitmaps, bitmap + STATE), stateMarker(bitmap))
                : hasJob || continuesChain(bitmap, chain);
        return isSame
                ? null
                : "the backing files of %s may have changed since its last backup. A new owner, a security label or a hard link also counts as a change"
                        .formatted(disk);
    }

    /// A snapshot adds files to those of the marker, which must keep their versions. A job replaces or modifies them.
    private boolean continuesChain(String bitmap, String marker) {
        List<JsonNode> backing = backing();
        for (int count = backing.size(); count > 0; count--) {
            String prefix = chainPrefix(bitmap, backing.subList(0, count));
            if (marker.startsWith(prefix)) {
                return marker.equals(prefix + digest(backing.subList(0, count), "version"));
            }
        }
        return true;
    }

    private static @Nullable String find(Set<String> names, String prefix) {
        return names.stream().filter(it -> it.startsWith(prefix)).findFirst().orElse(null);
    }
}
