package dev.lockstep.cluster.keys;

import dev.lockstep.cluster.call.Call;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command.Nothing;
import java.time.Duration;
import java.util.List;
import java.util.Set;
import org.jspecify.annotations.Nullable;

/// The calls that replace the cluster's key, and give it to a host that joins.
public final class KeyCalls {
    public record Step(
            @Argument("The `key` of the last result.") @Nullable
            String key) {}

    /// @param keys the fingerprints of the host's keys, the current one first
    /// @param etcdResponds null if the host runs no member of etcd
    record State(List<String> keys, @Nullable Boolean etcdResponds) {}

    record Apply(
            @Argument("The fingerprint of the new key.") String fingerprint,

            @Argument("The phase that the catalog must have.")
            String phase,

            @Argument("The hosts that take part.") List<String> hosts,

            @Argument("The new key, in the first phase.") @Nullable
            String secret) {}

    record Applied(String remaining) {}

    record Sessions(Set<String> ids) {}

    public record Redeem(@Argument("The token.") String token) {}

    public record Redeemed(String key) {}

    public static final Call<Nothing, RotationProgress> ROTATE = Call.command(
            "cluster-rotate-key",
            "Begins to replace the cluster's key. Repeat `x-rotate-key-step` until nothing remains.",
            Nothing.class,
            RotationProgress.class);

    public static final Call<Step, RotationProgress> STEP = Call.command(
            "x-rotate-key-step",
            "Continues `cluster-rotate-key`, and returns what remains.",
            Step.class,
            RotationProgress.class);

    static final Call<Nothing, State> STATE = Call.internal(
            "x-host-key-state", "Returns the fingerprints of this host's keys.", Nothing.class, State.class);

    /// Its time-out allows for the restart of a member of etcd.
    static final Call<Apply, Applied> APPLY = Call.internal(
                    "x-host-key-apply",
                    "Carries out the present phase of a key rotation on this host, and returns what remains.",
                    Apply.class,
                    Applied.class)
            .within(Duration.ofMinutes(2));

    static final Call<Nothing, Sessions> SESSIONS = Call.internal(
            "x-host-key-sessions",
            "Returns the IDs of the TLS sessions that this host has opened with earlier keys.",
            Nothing.class,
            Sessions.class);

    public static final Call<Redeem, Redeemed> REDEEM = Call.internal(
            "x-host-redeem-token",
            "Returns the cluster's key in exchange for a join token.",
            Redeem.class,
            Redeemed.class);

    private KeyCalls() {}
}
