package dev.lockstep.cli.backup;

import com.fasterxml.jackson.databind.JsonNode;
import dev.lockstep.qmp.ErrorClass;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.nio.charset.StandardCharsets;
import java.util.Set;
import java.util.UUID;

/// The backing files of a disk, whose changes its dirty bitmaps do not record.
///
/// The names of two empty bitmaps describe the files at the time of a backup. The state marker is persistent, and
/// exists if there are such files. The chain marker ends when the image is closed. While it exists, other file names
/// are the result of a snapshot or a job, which keep the disk's data.
///
/// @param names a digest of the files' names
/// @param state a digest of their sizes, modification times and inode numbers; empty if there are none
/// @param hasJob whether an operation of `lockstep disk` may be writing to them
record BackingFiles(String names, String state, boolean hasJob) {
    /// Separates the name of a backup's bitmap from the rest of a marker's name.
    static final String MARKER = "-backing-";

    private static final String STATE = MARKER + "state-";
    private static final String CHAIN = MARKER + "chain-";

    static BackingFiles of(Server server, String node, boolean hasJob) throws IOException, InterruptedException {
        StringBuilder names = new StringBuilder();
        StringBuilder state = new StringBuilder();
        try {
            for (JsonNode file :
                    server.execute("query-backing-files", Json.object().put("node-name", node))) {
                String name = file.path("filename").asText();
                names.append(name).append('\n');
                // A move to another directory is no change.
                state.append(file.has("modified") ? name.substring(name.lastIndexOf('/') + 1) : name)
                        .append(" %s %s %s\n".formatted(file.path("size"), file.path("modified"), file.path("inode")));
            }
        } catch (QmpException e) {
            // Earlier releases lack the command.
            if (e.errorClass() != ErrorClass.COMMAND_NOT_FOUND) {
                throw e;
            }
        }
        return new BackingFiles(digest(names), state.isEmpty() ? "" : digest(state), hasJob);
    }

    private static String digest(StringBuilder text) {
        return UUID.nameUUIDFromBytes(text.toString().getBytes(StandardCharsets.UTF_8))
                .toString();
    }

    String stateMarker(String bitmap) {
        return bitmap + STATE + state;
    }

    String chainMarker(String bitmap) {
        return bitmap + CHAIN + names;
    }

    /// Whether another program may have changed the files since a bitmap was added.
    ///
    /// @param bitmaps the names of all bitmaps of the disk
    boolean haveChanged(String bitmap, Set<String> bitmaps) {
        boolean hasStayedOpen = bitmaps.stream().anyMatch(name -> name.startsWith(bitmap + CHAIN));
        if (hasStayedOpen && (hasJob || !bitmaps.contains(chainMarker(bitmap)))) {
            return false;
        }
        return state.isEmpty()
                ? bitmaps.stream().anyMatch(name -> name.startsWith(bitmap + STATE))
                : !bitmaps.contains(stateMarker(bitmap));
    }
}
