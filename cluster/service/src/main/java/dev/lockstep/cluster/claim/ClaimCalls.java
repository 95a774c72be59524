package dev.lockstep.cluster.claim;

import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.ClaimOwner;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.cluster.volume.VolumeClaim;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command.Nothing;
import java.time.Duration;
import org.jspecify.annotations.Nullable;

/// The commands on claims, and the calls between the services and the mount servers. A mount server keeps running
/// through upgrades of its host's service, so the internal calls must stay compatible too.
public final class ClaimCalls {
    public record Claim(
            @Argument("The volume's name.") String name,

            @Argument("The host that is to hold it. The default is this host.") @Nullable
            String to,

            @Argument(
                    value = "Take it from another holder or owner, whose unflushed writes are lost.",
                    otherwise = "false")
            boolean force,

            @Argument(
                    "The party that claims it. The default is the operator; with `to`, no owner is recorded by default.")
            @Nullable
            ClaimOwner owner) {
        public Claim(String name, @Nullable String to, boolean force) {
            this(name, to, force, null);
        }
    }

    public record Release(
            @Argument("The volume's name.") String name,

            @Argument(
                    "Do nothing unless this host is the holder, or, without `force`, if it holds the volume for another owner.")
            @Nullable
            String from,

            @Argument(
                    value =
                            "Proceed even if the holder has it mapped, does not respond, or holds it for an orchestrator.",
                    otherwise = "false")
            boolean force,

            @Argument(
                    "Do nothing if the claim has another owner, even with `force`. By default the caller is the operator.")
            @Nullable
            ClaimOwner owner) {
        public Release(String name, @Nullable String from, boolean force) {
            this(name, from, force, null);
        }
    }

    public record Check(
            @Argument("The volume's name.") String name,
            @Argument("The claim's ID.") String claim,

            @Argument("The generation that the last check has returned.") @Nullable
            String generation) {}

    /// The result of a [Check].
    ///
    /// @param failure why the device must fail permanently; null if it may continue
    /// @param generation the primary's; null if the volume has no client on this host
    /// @param suspect whether unflushed writes may have been lost since the given generation
    public record Verdict(
            @Nullable String failure, @Nullable String generation, boolean suspect) {}

    public record Held(@Argument("The claim's ID.") String claim) {}

    /// A mapped volume.
    ///
    /// @param failure why the device or its file system has failed; null if both work
    public record Device(String claim, @Nullable String failure) {}

    /// The result of a call on a device.
    ///
    /// @param mounted whether the device has a mounted file system, to which the call has then applied
    public record Applied(boolean mounted) {}

    public static final Call<Claim, VolumeClaim> CLAIM = Call.command(
            "volume-claim",
            "Gives one host the right to map a volume, and returns when all others are fenced.",
            Claim.class,
            VolumeClaim.class);
    public static final Call<Release, Nothing> RELEASE =
            Call.command("volume-release", "Ends the claim on a volume.", Release.class, Nothing.class);
    public static final Call<VolumeCalls.Named, Applied> GROW = Call.command(
            "volume-grow-mount",
            "Grows the holder's device and file system to the size of a volume.",
            VolumeCalls.Named.class,
            Applied.class);

    public static final Call<VolumeCalls.Named, VolumeClaim> BEGIN = Call.command(
            "x-host-claim-begin",
            "Prepares a volume that this host holds for a new device.",
            VolumeCalls.Named.class,
            VolumeClaim.class);
    static final Call<Check, Verdict> CHECK = Call.internal(
            "x-host-claim-check", "Returns whether a device of this host may continue.", Check.class, Verdict.class);

    // The mount server executes the following calls. Its host's service forwards all but the last.
    public static final Call<Nothing, Device[]> DEVICES = Call.internal(
                    "x-host-device-list",
                    "Returns the volumes that this host has mapped.",
                    Nothing.class,
                    Device[].class)
            .within(Duration.ofSeconds(3));
    public static final Call<Held, Applied> GROW_DEVICE = Call.command(
            "x-host-device-grow", "Grows a device of this host, and its file system.", Held.class, Applied.class);
    public static final Call<Held, Applied> FREEZE = Call.internal(
                    "x-host-device-freeze",
                    "Freezes the file system of a device for at most 20 s.",
                    Held.class,
                    Applied.class)
            .within(Duration.ofMinutes(1));
    public static final Call<Held, Nothing> THAW = Call.internal(
            "x-host-device-thaw",
            "Thaws a file system, and fails unless it was still frozen.",
            Held.class,
            Nothing.class);
    public static final Call<Held, Nothing> REVOKE = Call.internal(
            "x-host-device-revoke", "Makes the device of a claim fail permanently.", Held.class, Nothing.class);

    private ClaimCalls() {}
}
