package dev.lockstep.cluster.guest;

import com.fasterxml.jackson.annotation.JsonUnwrapped;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.guest.GuestDefinitions.Stored;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command.Nothing;
import java.time.Duration;
import java.util.List;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;

/// The commands for guests.
public final class GuestCalls {
    static final String NAME = "The name of the libvirt domain.";
    static final String TIMEOUT = "How many seconds to wait for the result; 0 returns once the request is stored.";

    /// The time-out of a command whose argument `timeout` limits its wait.
    private static final Duration WAITING_TIMEOUT = Duration.ofDays(1);

    /// The arguments of a command for one guest.
    public interface Named {
        String name();
    }

    public record Add(
            @Argument(NAME) String name,

            @Argument("How many seconds its host may have no lease before it is restarted elsewhere; at first 30.")
            @Nullable
            Long restartAfter,

            @Argument("A definition that replaces libvirt's.") @Nullable
            String xml,

            @Argument(value = "Whether to start a new guest that is not running.", otherwise = "true")
            boolean start,

            @Argument(value = TIMEOUT, otherwise = "0") long timeout)
            implements Named {}

    public record Create(
            @Argument(NAME) String name,

            @Argument("Its definition, whose volumes must exist.")
            String xml,

            @Argument(value = "Whether to start it.", otherwise = "true")
            boolean start,

            @Argument(
                    value = "How many seconds its host may have no lease before it is restarted elsewhere.",
                    otherwise = "30")
            long restartAfter,

            @Argument(
                    value =
                            "Whether to replace the definition of a stopped guest instead, and discard its saved memory.",
                    otherwise = "false")
            boolean replace,

            @Argument(value = TIMEOUT, otherwise = "0") long timeout)
            implements Named {}

    public record ImportCheck(
            @Argument(NAME) String name,

            @Argument("The value for `guest-add`.") @Nullable
            Long restartAfter,

            @Argument(value = "Whether its disks are to be vhost-user-blk devices.", otherwise = "false")
            boolean vhostUser)
            implements Named {}

    public record Describe(@Argument(NAME) String name) implements Named {}

    public record Start(
            @Argument(NAME) String name,

            @Argument(
                    value = "Whether to give up its saved memory and its disks outside the cluster.",
                    otherwise = "false")
            boolean discardLocal,

            @Argument(value = TIMEOUT, otherwise = "0") long timeout)
            implements Named {}

    public record Stop(
            @Argument(NAME) String name,

            @Argument(value = "Whether to power it off without a shutdown.", otherwise = "false")
            boolean force,

            @Argument(value = TIMEOUT, otherwise = "0") long timeout)
            implements Named {}

    public record Migrate(
            @Argument(NAME) String name,

            @Argument("The destination; by default the cluster chooses.") @Nullable
            String to,

            @Argument(value = TIMEOUT, otherwise = "0") long timeout)
            implements Named {}

    public record Remove(
            @Argument(NAME) String name,

            @Argument(value = "Whether to proceed although an old instance may be running.", otherwise = "false")
            boolean force,

            @Argument(value = TIMEOUT, otherwise = "0") long timeout)
            implements Named {}

    public record Change(
            @Argument(NAME) String name,

            @Argument("Its position in the start order, from 1; 0 to start after all guests that have one.") @Nullable
            Long startOrder,

            @Argument("How many seconds it runs before later guests start.") @Nullable
            Long startDelay,

            @Argument("All guests that should run on other hosts than this one.") @Nullable
            List<String> apartFrom,

            @Argument("The only hosts on which it may run; empty for all.") @Nullable
            List<String> hosts)
            implements Named {}

    public record Resize(
            @Argument("The volume's name.") String volume,

            @Argument("The size that the volume has, in bytes.")
            long size) {}

    public record Added(@JsonUnwrapped GuestStatus status, List<String> warnings) {}

    /// A domain that can be imported.
    ///
    /// @param socket the NBD socket of the cluster
    public record Importable(String uuid, String socket) {}

    public record Removal(String name, GuestStatus.State state) {}

    public record Resized(String message) {}

    public record CloneGuest(
            @Argument("The new guest's name.") String name,
            @Argument("The snapshot, as `GUEST@NAME`.") String from) {}

    public static final Call<Add, Added> ADD = Call.command(
                    "guest-add",
                    "Makes a domain of this host's libvirt a guest, or updates a guest.",
                    Add.class,
                    Added.class)
            .within(WAITING_TIMEOUT);

    public static final Call<ImportCheck, Importable> IMPORT_CHECK = Call.command(
            "guest-import-check",
            "Checks that a domain of this host can be imported, and returns its UUID and the NBD socket.",
            ImportCheck.class,
            Importable.class);

    public static final Call<Create, GuestStatus> CREATE = Call.command(
                    "guest-create",
                    "Adds a guest from its XML, which libvirt need not know.",
                    Create.class,
                    GuestStatus.class)
            .within(WAITING_TIMEOUT);

    public static final Call<Describe, Stored> DESCRIBE =
            Call.command("guest-describe", "Returns a guest's XML and its volumes.", Describe.class, Stored.class);

    public static final Call<Start, GuestStatus> START = Call.command(
                    "guest-start", "Starts a guest, and keeps it running.", Start.class, GuestStatus.class)
            .within(WAITING_TIMEOUT);

    public static final Call<Stop, GuestStatus> STOP = Call.command(
                    "guest-stop", "Shuts a guest down, and keeps it off.", Stop.class, GuestStatus.class)
            .within(WAITING_TIMEOUT);

    public static final Call<Migrate, GuestStatus> MIGRATE = Call.command(
                    "guest-migrate", "Migrates a running guest.", Migrate.class, GuestStatus.class)
            .within(WAITING_TIMEOUT);

    public static final Call<Remove, Removal> REMOVE = Call.command(
                    "guest-remove", "Stops managing a guest, and leaves it as it is.", Remove.class, Removal.class)
            .within(WAITING_TIMEOUT);

    public static final Call<Change, GuestStatus> SET =
            Call.command("guest-set", "Changes the given parts of a guest's policy.", Change.class, GuestStatus.class);

    public static final Call<Resize, Resized> RESIZE = Call.command(
            "guest-resize",
            "Notifies the guest that uses a volume of the volume's size, and returns a `message`.",
            Resize.class,
            Resized.class);

    public static final Call<Resize, Resized> RESIZE_HERE = Call.internal(
                    "x-host-guest-resize", "Runs `guest-resize` on the guest's host.", Resize.class, Resized.class)
            .within(Duration.ofMinutes(2));

    /// Its result has a member for each guest's name.
    public static final Call<Nothing, JsonNode> UPTIMES = Call.internal(
                    "x-host-guest-uptimes",
                    "Returns for how many seconds this host has seen each of its guests running.",
                    Nothing.class,
                    JsonNode.class)
            .within(Duration.ofSeconds(5));

    public static final Call<CloneGuest, Nothing> CLONE = Call.command(
                    "guest-clone",
                    "Creates a stopped guest from a snapshot, with a new UUID and new MAC addresses.",
                    CloneGuest.class,
                    Nothing.class)
            .within(VolumeCalls.LONG_TIMEOUT);

    private GuestCalls() {}
}
