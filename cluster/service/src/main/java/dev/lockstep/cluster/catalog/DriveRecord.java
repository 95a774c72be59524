package dev.lockstep.cluster.catalog;

import java.util.List;
import java.util.Objects;
import java.util.Optional;

/// A directory in which a host stores replicas, usually a file system of its own.
///
/// A host without such records has one drive, [#FIRST]. The first command that changes its drives records that too.
///
/// @param id unique on its host, and stored on the drive
/// @param host the name of its host
/// @param path absolute; empty for a first drive that has no record
/// @param driveClass such as `ssd`; empty for none
/// @param removing whether its replicas are leaving it. Its host deletes the record when none is left
public record DriveRecord(String id, String host, String path, String driveClass, boolean removing) {
    /// The ID of the directory that `--pool` names.
    public static final String FIRST = "pool";

    public static final String PREFIX = "drives/";

    public DriveRecord {
        Names.checkLabel("drive ID", id);
        Names.checkHost(host);
        Objects.requireNonNull(path);
        if (!driveClass.isEmpty()) {
            Names.checkLabel("drive class", driveClass);
        }
    }

    /// Returns the drives of a host, of which there is at least one.
    public static List<DriveRecord> of(Catalog catalog, String host) {
        List<DriveRecord> recorded = recorded(catalog, host);
        return recorded.isEmpty() ? List.of(new DriveRecord(FIRST, host, "", "", false)) : recorded;
    }

    /// Returns the records of a host's drives; none if its drives have never been changed.
    public static List<DriveRecord> recorded(Catalog catalog, String host) {
        return List.copyOf(
                catalog.records(PREFIX + host + "/", DriveRecord.class).values());
    }

    public static Optional<DriveRecord> find(Catalog catalog, String host, String id) {
        return of(catalog, host).stream().filter(it -> it.id.equals(id)).findFirst();
    }

    /// Whether a replica of a volume with a class may be stored here. An empty class stands for any.
    public boolean accepts(String wantedClass) {
        return !removing && (wantedClass.isEmpty() || wantedClass.equals(driveClass));
    }

    public String key() {
        return PREFIX + host + "/" + id;
    }

    public DriveRecord withPath(String next) {
        return new DriveRecord(id, host, next, driveClass, removing);
    }

    public DriveRecord withClass(String next) {
        return new DriveRecord(id, host, path, next, removing);
    }

    public DriveRecord withRemoving(boolean next) {
        return new DriveRecord(id, host, path, driveClass, next);
    }
}
