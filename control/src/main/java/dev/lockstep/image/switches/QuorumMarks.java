package dev.lockstep.image.switches;

import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.FileCalls;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.file.SideFiles;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;
import org.slf4j.LoggerFactory;
import tools.jackson.databind.JsonNode;

/// The copies of a quorum's record that release 0.2.0-beta8 has put beside its children, in place of a note.
/// They are only read and deleted.
record QuorumMarks(SwitchStore store, ImagePlace quorum) {
    static final String SUFFIX = ".quorum.switched";

    /// Precedes a child's location, which begins with a slash, a URL's scheme, a driver or a window.
    private static final String SEPARATOR = ", (?=/|\\w+://|(nbd|gluster|rbd|quorum) |(offset|partition) \\w+ of )";

    private interface Visitor<T> {
        List<T> visit(ImagePlace child, Path mark) throws IOException;
    }

    /// Deletes the marks. Returns whether there were any.
    boolean delete() {
        return !visit(children(quorum), (_, mark) -> delete(mark)).isEmpty();
    }

    /// Deletes the mark beside an image that gets other content, and is thus no longer the child that a disk has left.
    static void deleteBeside(String image) {
        var _ = visit(List.of(image), (_, mark) -> delete(mark));
    }

    private static List<Path> delete(Path mark) throws IOException {
        if (!Files.isRegularFile(mark) || !Files.deleteIfExists(mark)) {
            return List.of();
        }
        DirectorySync.parentOf(mark);
        return List.of(mark);
    }

    /// Returns the record of the switch that has left these children, or null.
    @Nullable
    SwitchRecord find() {
        List<SwitchRecord> marks = visit(children(quorum), (child, mark) -> {
            if (!Files.isRegularFile(mark)) {
                return List.of();
            }
            SideFiles.requireTrusted(mark, Path.of(child.name()));
            JsonNode json = SwitchStore.parse(mark);
            SwitchRecord record = SwitchRecord.of(json);
            boolean isReplaced = !child.identity().isEmpty()
                    && !child.identity().equals(record.image().identity())
                    && !SwitchStore.isCopy(mark, json);
            return isReplaced ? List.of() : List.of(record);
        });
        // A child that was missing when the record was deleted still has its mark.
        boolean isMajority = 2 * marks.size() > children(quorum).size();
        return marks.stream()
                .filter(it -> isMajority || store.isStored(it.image()))
                .findFirst()
                .orElse(null);
    }

    /// Collects the results for the children that are files. A child that fails or hangs is left out.
    private static <T> List<T> visit(List<String> children, Visitor<T> visitor) {
        List<T> results = new ArrayList<>();
        for (String given : children) {
            try {
                FileCalls.callWithin(SwitchStore.TIMEOUT, () -> {
                            ImagePlace child = ImagePlace.of(given);
                            return SwitchStore.mark(child).isEmpty()
                                    ? List.<T>of()
                                    : visitor.visit(child, Path.of(child.name() + SUFFIX));
                        })
                        .ifPresent(results::addAll);
            } catch (IOException | IllegalArgumentException e) {
                Object reason = e instanceof IOException io ? FileErrors.reason(io) : e.getMessage();
                LoggerFactory.getLogger("lockstep.daemon").warn("cannot use {}: {}", given + SUFFIX, reason);
            }
        }
        return results;
    }

    /// Splits a quorum's location.
    private static List<String> children(ImagePlace place) {
        String all = place.name().replaceFirst("(?s)^" + ImagePlace.QUORUM + "\\[(.*)]$", "$1");
        return all.equals(place.name()) ? List.of() : List.of(all.split(SEPARATOR));
    }
}
