package dev.lockstep.cluster.host;

import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.DriveRecord;
import dev.lockstep.control.command.Argument;
import org.jspecify.annotations.Nullable;

/// The operator's commands for drives. Any host accepts them, and passes them on to the drive's host.
public final class DriveCalls {
    public record Add(
            @Argument("The host's name; by default, this host.") @Nullable
            String host,

            @Argument("The absolute path of an existing directory.")
            String path,

            @Argument("The drive's class, such as `ssd`.") @Nullable
            String driveClass,

            @Argument(
                    value = "Accept a directory on the root file system, or on that of another drive.",
                    otherwise = "false")
            boolean force) {}

    public record Remove(
            @Argument("The host's name; by default, this host.") @Nullable
            String host,

            @Argument("The drive's path or ID.") String drive,

            @Argument(value = "Cancel the removal.", otherwise = "false")
            boolean cancel) {}

    public record SetClass(
            @Argument("The host's name; by default, this host.") @Nullable
            String host,

            @Argument("The drive's path or ID.") String drive,
            @Argument("The drive's class; empty for none.") String driveClass) {}

    public static final Call<Add, DriveRecord> ADD =
            Call.command("cluster-drive-add", "Adds a drive to a host.", Add.class, DriveRecord.class);
    public static final Call<Remove, DriveRecord> REMOVE = Call.command(
            "cluster-drive-remove",
            "Begins to move the replicas off a drive, which is removed when it has none.",
            Remove.class,
            DriveRecord.class);
    public static final Call<SetClass, DriveRecord> SET_CLASS =
            Call.command("cluster-drive-set", "Changes the class of a drive.", SetClass.class, DriveRecord.class);

    private DriveCalls() {}
}
