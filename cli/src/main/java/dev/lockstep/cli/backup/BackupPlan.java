package dev.lockstep.cli.backup;

import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Repository;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;

/// Whether a source is backed up in full or incrementally.
///
/// @param bases for each part of the source, what the increment builds on; empty for a full backup
/// @param fullReason why the backup is full; null if it is incremental
record BackupPlan(Source source, List<Base> bases, @Nullable String fullReason) {
    /// The image of a disk's previous backup, and the bitmaps whose marks the increment copies.
    ///
    /// @param markedBytes how much they have marked so far
    record Base(String file, List<String> bitmaps, long markedBytes) {}

    static BackupPlan full(Source source, String reason) {
        return new BackupPlan(source, List.of(), reason);
    }

    /// Plans an incremental backup if every part of the source allows one.
    static BackupPlan of(Source source, Repository repository, Histories histories)
            throws IOException, InterruptedException {
        List<Base> bases = new ArrayList<>();
        for (Source.Part part : source.parts()) {
            Manifest.Disk previous = histories.previous(part);
            boolean foreign = part.bitmaps().keySet().stream()
                    .anyMatch(name -> name.startsWith(ServerObjects.PREFIX)
                            && !name.contains(repository.manifest().repository()));
            String otherRepository = foreign ? ", and its dirty bitmap belongs to another repository" : "";
            if (previous == null) {
                return full(
                        source,
                        "this is the first backup of %s in this repository%s".formatted(part.name(), otherRepository));
            }
            JsonNode bitmap = part.bitmapOf(previous);
            if (bitmap == null) {
                return full(
                        source,
                        "the dirty bitmap of the last backup of %s is missing%s"
                                .formatted(
                                        part.name(), foreign ? "; the one it has belongs to another repository" : ""));
            }
            String obstacle = bitmapObstacle(part, previous, bitmap);
            obstacle = obstacle == null ? repository.chainObstacle(part.name(), previous) : obstacle;
            if (obstacle != null) {
                return full(source, obstacle);
            }
            String name = bitmap.path("name").asString();
            // A shrink within the last cluster leaves the end marker set, so that cluster is always copied.
            bases.add(new Base(
                    previous.file(),
                    previous.isFormat1() ? List.of(name) : List.of(name, ServerObjects.endMarker(name)),
                    bitmap.path("count").asLong()));
        }
        return new BackupPlan(source, bases, null);
    }

    private static @Nullable String bitmapObstacle(Source.Part part, Manifest.Disk previous, JsonNode bitmap) {
        boolean hasGrown = previous.sizeBytes() < part.sizeBytes();
        if (previous.sizeBytes() != part.sizeBytes() && !(hasGrown && part.marksGrowth())) {
            return "the size of %s has changed".formatted(part.name());
        }
        if (!previous.lost().isEmpty()) {
            // A repair does not mark the bitmap.
            return "the last backup of %s is incomplete".formatted(part.name());
        }
        JsonNode marker =
                part.bitmaps().get(ServerObjects.endMarker(bitmap.path("name").asString()));
        if (bitmap.path("inconsistent").asBoolean()
                || (marker != null && marker.path("inconsistent").asBoolean())) {
            return "the dirty bitmap of %s is inconsistent: the server crashed, or another program wrote to the disk"
                    .formatted(part.name());
        }
        if (!bitmap.path("recording").asBoolean()) {
            return "the dirty bitmap of %s is disabled".formatted(part.name());
        }
        if (!bitmap.path("name").asString().endsWith(part.version())) {
            return "the server has opened %s read-only, and another program may have changed it".formatted(part.name());
        }
        String changed = part.backing()
                .obstacle(
                        part.name(),
                        bitmap.path("name").asString(),
                        part.bitmaps().keySet());
        if (changed != null) {
            return changed;
        }
        if (previous.isFormat1() || (marker != null && marker.path("count").asLong() > 0)) {
            return null;
        }
        return (marker == null ? "a dirty bitmap of the last backup of %s is missing" : "%s was shrunk and grown again")
                .formatted(part.name());
    }

    /// Returns how much the backup would copy now, at most.
    long bytesMax() {
        return bases.isEmpty()
                ? source.sizeBytes()
                : bases.stream().mapToLong(Base::markedBytes).sum();
    }

    /// Returns the backing file for the image of a part, or null.
    @Nullable
    String backing(Source.Part part) {
        return bases.isEmpty() ? null : bases.get(source.parts().indexOf(part)).file();
    }
}
