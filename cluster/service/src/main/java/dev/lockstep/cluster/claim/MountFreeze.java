package dev.lockstep.cluster.claim;

import dev.lockstep.block.Attempts;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.call.Peers;
import dev.lockstep.cluster.snapshot.Frozen;
import dev.lockstep.cluster.volume.VolumeClaim;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.Optional;
import java.util.TreeSet;
import org.jspecify.annotations.Nullable;

/// The frozen file systems of some mounted volumes. Each holder also thaws its own after 20 s. One thread uses it.
public final class MountFreeze implements Frozen {
    private final Peers peers;
    private final List<VolumeClaim> frozen = new ArrayList<>();

    private MountFreeze(Peers peers) {
        this.peers = peers;
    }

    /// Freezes the file systems of those volumes that are mounted; the result is null if none is.
    ///
    /// @param required whether a volume that is not mounted is an error
    public static @Nullable MountFreeze begin(Peers peers, List<String> volumes, boolean required) throws IOException {
        MountFreeze freeze = new MountFreeze(peers);
        try {
            for (String volume : new TreeSet<>(volumes)) {
                Optional<VolumeClaim> claim =
                        VolumeClaim.of(peers.store().view().catalog(), volume).filter(it -> it.holder() != null);
                if (claim.isPresent()
                        && freeze.call(ClaimCalls.FREEZE, claim.get()).mounted()) {
                    freeze.frozen.add(claim.get());
                } else if (required) {
                    throw new IOException(
                            "--quiesce needs --guest or mounted volumes, and %s is not mounted".formatted(volume));
                }
            }
            return freeze.frozen.isEmpty() ? null : freeze;
        } catch (IOException | RuntimeException e) {
            try (freeze) {
                throw e;
            }
        }
    }

    private <R> R call(Call<ClaimCalls.Held, R> call, VolumeClaim claim) throws IOException {
        try {
            return peers.call(Objects.requireNonNull(claim.holder()), call, new ClaimCalls.Held(claim.id()));
        } catch (IOException e) {
            throw new IOException(
                    "the freeze of %s on %s has failed (%s); try again, or omit --quiesce"
                            .formatted(claim.volume(), claim.holder(), e.getMessage()),
                    e);
        } catch (InterruptedException e) {
            Thread.currentThread().interrupt();
            throw new IOException("the freeze was interrupted", e);
        }
    }

    @Override
    public void thaw() throws IOException {
        Attempts<IOException> attempts = new Attempts<>(IOException.class);
        frozen.forEach(claim -> attempts.make(() -> call(ClaimCalls.THAW, claim)));
        frozen.clear();
        attempts.finish();
    }

    @Override
    public void close() throws IOException {
        thaw();
    }
}
