package dev.lockstep.cluster.mount;

import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.ClaimOwner;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command.Nothing;
import dev.lockstep.runtime.Time;
import java.util.List;
import org.jspecify.annotations.Nullable;

/// The commands of a mount server, which only root can use. Each can be repeated.
///
/// A *source* is a volume, `VOLUME@SNAPSHOT` or an NBD URI. A volume needs a claim. A URI is writable only on request.
public final class MountCalls {
    /// The name of the socket in the mount server's directory.
    public static final String SOCKET = "control.mon";

    /// As `mkfs`, it creates ext4 on an empty volume, and accepts whatever file system another one has.
    public static final String ANY_FILE_SYSTEM = "auto";

    public record Find(
            @Argument("The source, or the absolute path of its device or its mount.")
            String target) {}

    public record Attach(
            @Argument("The source.") String source,

            @Argument("The absolute path on which to mount it. By default it is only mapped.") @Nullable
            String directory,

            @Argument("The file system to create if the volume is empty: ext4 or xfs.") @Nullable
            String mkfs,

            @Argument("The mount options, separated by commas.") @Nullable
            String options,

            @Argument(value = "Take the volume from another holder or owner.", otherwise = "false")
            boolean force,

            @Argument(
                    value = "The caller is an orchestrator, which claims and releases the volume.",
                    otherwise = "false")
            boolean claimed,

            @Argument(value = "Map a URI writable, unless its export is read-only.", otherwise = "false")
            boolean writable,

            @Argument(value = "The URI is that of a quorum or a pair, which admits one mount.", otherwise = "false")
            boolean fenced) {
        public Attach(
                String source,
                @Nullable String directory,
                @Nullable String mkfs,
                @Nullable String options,
                boolean force,
                boolean claimed) {
            this(source, directory, mkfs, options, force, claimed, false, false);
        }
    }

    public record Detach(
            @Argument("The source, or the absolute path of its device or its mount.")
            String target,

            @Argument(value = "Unmount it first.", otherwise = "false")
            boolean unmount,

            @Argument(value = "Give up the writes that have not reached the volume.", otherwise = "false")
            boolean force) {}

    /// A mapped source.
    ///
    /// @param directories where its file system is mounted
    /// @param failure why the device or its file system has failed; null if both work
    /// @param warning why its requests wait, or what a detach has left to do; null if nothing
    public record Attachment(
            String source,
            String device,
            List<String> directories,
            @Nullable String failure,
            ClaimOwner owner,
            @Nullable String warning) {
        Attachment afterDetach(List<String> left, @Nullable String undone) {
            return new Attachment(source, device, left, failure, owner, undone);
        }
    }

    public static final Call<Attach, Attachment> ATTACH = Call.command(
                    "attach", "Maps a source, and mounts it.", Attach.class, Attachment.class)
            .within(Time.UNLIMITED);

    /// The result is empty if nothing was mapped. A source that has directories left stays mapped. The caller checks
    /// the owner.
    public static final Call<Detach, Attachment[]> DETACH = Call.command(
                    "detach", "Unmounts a source, and unmaps it.", Detach.class, Attachment[].class)
            .within(Time.UNLIMITED);

    /// The result is empty if nothing is mapped.
    public static final Call<Find, Attachment[]> FIND =
            Call.command("find", "Returns a mapped source.", Find.class, Attachment[].class);

    public static final Call<Nothing, Attachment[]> LIST =
            Call.internal("list", "Returns all mapped sources.", Nothing.class, Attachment[].class);

    private MountCalls() {}

    public static boolean isUri(String source) {
        return source.contains("://");
    }

    public static boolean isVolume(String source) {
        return !source.contains("/") && !source.contains("@");
    }
}
