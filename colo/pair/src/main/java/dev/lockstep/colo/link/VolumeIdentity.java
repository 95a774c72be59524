package dev.lockstep.colo.link;

import dev.lockstep.colo.machine.Message;
import dev.lockstep.colo.machine.Nonce;
import java.util.function.Predicate;

/// Distinguishes a volume from others that have had, or will have, its name.
///
/// @param id what connections to other hosts name beside the volume's name; empty if the volume has only a name
/// @param ownsHistory whether a membership record with this ID may be the volume's. It identifies single nodes,
///     which have no volume ID. It does not block
/// @param readOnly whether clients cannot change the volume, which holds for its whole life
public record VolumeIdentity(String id, Predicate<Nonce> ownsHistory, boolean readOnly) {
    /// The identity of a volume outside a cluster.
    public static final VolumeIdentity NONE = new VolumeIdentity("", _ -> true, /* readOnly= */ false);

    /// Whether a request may reach the replica. An empty one has no history by which it could reject a join itself.
    public boolean admits(Message.Request request) {
        return !(request instanceof Message.Join join)
                || ownsHistory.test(join.identity().pair());
    }
}
