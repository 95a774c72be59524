package dev.lockstep.cli.backup;

import dev.lockstep.backup.Manifest;
import java.io.IOException;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.function.BiPredicate;
import org.jspecify.annotations.Nullable;

/// Decides which history, that is which series of backups of one disk, each of a server's disks continues.
///
/// A disk that has the dirty bitmap of a history's newest backup continues that history, even if it was renamed or
/// moved. Without that bitmap, both its name and one of its identities must match.
final class Histories {
    /// The newest backups of the histories that no disk continues yet, newest first.
    private final List<Manifest.Disk> unclaimed;

    private final Map<Source.Part, Manifest.Disk> previous = new HashMap<>();
    private final List<Manifest.Disk> unconfirmed = new ArrayList<>();

    /// @param sameDisk whether the user confirms that a disk is the one that was backed up under its name
    /// @throws IOException if a disk's name belongs to the history of another disk
    Histories(Manifest manifest, List<Source.Part> parts, boolean sameDisk) throws IOException {
        unclaimed = new ArrayList<>(manifest.heads());
        claim(parts, (part, head) -> hasName(part, head) && part.bitmapOf(head) != null);
        // In format 1, all disks of a backup have bitmaps of the same name.
        claim(parts, (part, head) -> !head.isFormat1() && part.bitmapOf(head) != null);
        claim(parts, (part, head) -> hasName(part, head) && (sameDisk || part.isSource(String.valueOf(head.source()))));
        for (Map.Entry<Source.Part, Manifest.Disk> guess :
                claim(parts, Histories::hasName).entrySet()) {
            Manifest.Disk head = guess.getValue();
            if (!head.isFormat1()) {
                throw new IOException(
                        "cannot back up '%s': it is %s, but the backups of that name are of %s. Use another repository, or pass --same-disk if the disk was moved or replaced"
                                .formatted(head.name(), guess.getKey().source(), head.source()));
            }
            unconfirmed.add(head);
        }
    }

    private static boolean hasName(Source.Part part, Manifest.Disk head) {
        return part.name().equals(head.name());
    }

    /// Assigns a history to each disk that has none yet and matches one. Returns these assignments.
    private Map<Source.Part, Manifest.Disk> claim(
            List<Source.Part> parts, BiPredicate<Source.Part, Manifest.Disk> matches) {
        Map<Source.Part, Manifest.Disk> claimed = new HashMap<>();
        for (Source.Part part : parts) {
            unclaimed.stream()
                    .filter(head -> !previous.containsKey(part) && matches.test(part, head))
                    .findFirst()
                    .ifPresent(head -> claimed.put(part, head));
            unclaimed.removeAll(claimed.values());
        }
        previous.putAll(claimed);
        return claimed;
    }

    /// Returns a disk's last backup, or null if it begins a new history.
    Manifest.@Nullable Disk previous(Source.Part part) {
        return previous.get(part);
    }

    /// Returns whether a backup is the last of a history that is continued only because the name matches. Format 1
    /// recorded no identity.
    boolean isUnconfirmed(Manifest.Backup backup) {
        return backup.disks().stream().anyMatch(unconfirmed::contains);
    }
}
