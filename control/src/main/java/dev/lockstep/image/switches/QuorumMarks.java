package dev.lockstep.image.switches;

import dev.lockstep.block.DirectorySync;
import dev.lockstep.block.file.FileErrors;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;
import org.slf4j.LoggerFactory;

/// The copies of a quorum's record beside its children, which show that it is outdated after their paths have changed.
/// No server follows them. Any other image has none.
record QuorumMarks(SwitchStore store, ImagePlace quorum) {
    static final String SUFFIX = ".quorum.switched";

    private interface Visitor<T> {
        List<T> visit(ImagePlace child, Path mark) throws IOException;
    }

    /// Marks the children that lack the disk's later writes, and deletes the marks of the others.
    void write(SwitchRecord record) {
        boolean isOutdated = !record.overwritten() && !record.current().readOnly();
        List<String> current = children(record.current().place());
        var _ = visit((child, mark) -> {
            if (isOutdated && !current.contains(child.given()) && Files.isRegularFile(Path.of(child.name()))) {
                SwitchStore.replace(mark, record, store.directory().toAbsolutePath(), child);
                return List.of();
            }
            return delete(mark);
        });
    }

    /// Deletes the marks. Returns whether there were any.
    boolean delete() {
        return !visit((_, mark) -> delete(mark)).isEmpty();
    }

    private static List<Path> delete(Path mark) throws IOException {
        if (!Files.deleteIfExists(mark)) {
            return List.of();
        }
        DirectorySync.parentOf(mark);
        return List.of(mark);
    }

    /// Returns the record of the switch that has left these children, or null.
    @Nullable
    SwitchRecord find() {
        List<SwitchRecord> marks = visit((child, mark) -> {
            if (!Files.isRegularFile(mark)) {
                return List.of();
            }
            SwitchStore.requireTrusted(mark, child);
            return List.of(SwitchRecord.of(SwitchStore.parse(mark)));
        });
        // A child that was missing when the record was deleted still has its mark.
        boolean isMajority = 2 * marks.size() > children(quorum).size();
        return marks.stream()
                .filter(it -> isMajority || store.isStored(it.image()))
                .findFirst()
                .orElse(null);
    }

    /// Collects the results for the children that are files. A child that fails or hangs is left out.
    private <T> List<T> visit(Visitor<T> visitor) {
        List<T> results = new ArrayList<>();
        for (String given : children(quorum)) {
            try {
                SwitchStore.within(SwitchStore.TIMEOUT, () -> {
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

    /// Splits a quorum's location. That of a child begins with a slash, a driver or a URL's scheme.
    private static List<String> children(ImagePlace place) {
        String all = place.name().replaceFirst("(?s)^" + ImagePlace.QUORUM + "\\[(.*)]$", "$1");
        return all.equals(place.name()) ? List.of() : List.of(all.split(", (?=/|\\w+[ :])"));
    }
}
