package dev.lockstep.cli.backup;

import com.fasterxml.jackson.databind.JsonNode;
import dev.lockstep.qmp.Json;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import org.jspecify.annotations.Nullable;

/// Whether a source is backed up in full or incrementally.
///
/// @param bases for each part of the source, what the increment builds on; empty for a full backup
/// @param fullReason why the backup is full; null if it is incremental
record BackupPlan(Source source, List<Base> bases, @Nullable String fullReason) {
    /// The longest backing chain. It bounds the open files and the memory of a restore.
    static final int CHAIN_MAX = 100;

    /// The image of a disk's previous backup, and the bitmap of the writes since then.
    record Base(String file, String bitmap) {}

    static BackupPlan full(Source source, String reason) {
        return new BackupPlan(source, List.of(), reason);
    }

    /// Plans an incremental backup if every part of the source allows one.
    static BackupPlan of(Source source, Repository repository, Map<String, JsonNode> nodes) {
        List<Base> bases = new ArrayList<>();
        for (Source.Part part : source.parts()) {
            Manifest.Disk previous = repository.manifest().newest(part.name());
            JsonNode bitmaps = nodes.getOrDefault(part.node(), Json.object()).path("dirty-bitmaps");
            boolean foreign = bitmaps.findValuesAsText("name").stream()
                    .anyMatch(name -> name.startsWith(ServerObjects.PREFIX)
                            && !name.contains(repository.manifest().repository()));
            String otherRepository = foreign ? ", and its dirty bitmap belongs to another repository" : "";
            if (previous == null) {
                return full(
                        source,
                        "this is the first backup of %s in this repository%s".formatted(part.name(), otherRepository));
            }
            JsonNode bitmap = bitmaps.valueStream()
                    .filter(each ->
                            previous.bitmaps().contains(each.path("name").asText()))
                    .findFirst()
                    .orElse(null);
            if (bitmap == null) {
                return full(
                        source,
                        "the dirty bitmap of the last backup of %s is missing%s"
                                .formatted(
                                        part.name(), foreign ? "; the one it has belongs to another repository" : ""));
            }
            String obstacle = obstacle(part, previous, bitmap, repository);
            if (obstacle != null) {
                return full(source, obstacle);
            }
            bases.add(new Base(previous.file(), bitmap.path("name").asText()));
        }
        return new BackupPlan(source, bases, null);
    }

    private static @Nullable String obstacle(
            Source.Part part, Manifest.Disk previous, JsonNode bitmap, Repository repository) {
        List<String> chain = repository.manifest().chain(previous.file());
        if (previous.sizeBytes() != part.sizeBytes()) {
            return "the size of %s has changed".formatted(part.name());
        }
        if (bitmap.path("inconsistent").asBoolean()) {
            return "the dirty bitmap of %s is inconsistent: the server crashed, or another program wrote to the disk"
                    .formatted(part.name());
        }
        if (!bitmap.path("recording").asBoolean()) {
            return "the dirty bitmap of %s is disabled".formatted(part.name());
        }
        if (chain.size() >= CHAIN_MAX) {
            return "the chain of %s has %d images; `lockstep backup prune` keeps it shorter"
                    .formatted(part.name(), chain.size());
        }
        return repository.damage(chain, false);
    }

    /// Returns the backing file for the image of a part, or null.
    @Nullable
    String backing(int part) {
        return bases.isEmpty() ? null : bases.get(part).file();
    }
}
