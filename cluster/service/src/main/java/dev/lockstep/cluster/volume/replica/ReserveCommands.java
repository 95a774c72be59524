package dev.lockstep.cluster.volume.replica;

import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.ClusterView;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.cluster.volume.VolumeCalls.Granted;
import dev.lockstep.cluster.volume.VolumeCalls.Named;
import dev.lockstep.control.command.Command;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.OptionalLong;
import java.util.TreeMap;
import org.jspecify.annotations.Nullable;

/// The command that lets a volume write into the reserve of its pools. It stores nothing, because etcd may be on a
/// full file system too.
public record ReserveCommands(LocalHost host, VolumeWorkers workers) {
    /// @param bytes how much the replica may allocate; null if its pool is not nearly full
    private record Room(@Nullable Long bytes) {}

    private static final Call<Named, Room> GRANT = Call.internal(
            "x-host-use-reserve", "Lets this host's replica write into the pool's reserve.", Named.class, Room.class);

    public List<Command<?>> commands() {
        return List.of(VolumeCalls.USE_RESERVE.serve(this::grantEverywhere), GRANT.serve(this::grant));
    }

    private Room grant(Named volume) throws IOException {
        OptionalLong bytes = workers.reserve(volume.name())
                .orElseThrow(() -> new IOException("its replica does not run; see `lockstep volume status`"))
                .grant();
        if (bytes.equals(OptionalLong.of(0))) {
            throw new IOException("the reserve is used up; add space, or delete snapshots or other files there");
        }
        return new Room(bytes.isPresent() ? bytes.getAsLong() : null);
    }

    private Granted grantEverywhere(Named request) throws IOException, InterruptedException {
        ClusterView view = host.view();
        VolumeRecord volume = view.volume(request.name());
        if (volume.origin() != null) {
            throw rejection(volume, "it is still being created; add space instead");
        }
        Map<String, Long> rooms = new TreeMap<>();
        List<String> warnings = new ArrayList<>();
        for (String member : view.catalog().presentNames(it -> view.needs(it, volume))) {
            try {
                Long bytes = host.peers().call(member, GRANT, request).bytes();
                if (bytes != null) {
                    rooms.put(member, bytes);
                }
            } catch (IOException e) {
                warnings.add("on %s: %s".formatted(member, e.getMessage()));
            }
        }
        if (rooms.isEmpty()) {
            throw rejection(
                    volume,
                    warnings.isEmpty()
                            ? "none of its pools is full; if its writes wait, see `lockstep volume status`"
                            : String.join("; ", warnings));
        }
        return new Granted(rooms, warnings);
    }

    private static IOException rejection(VolumeRecord volume, String cause) {
        return new IOException("cannot use the reserve for %s: %s".formatted(Names.quote(volume.name()), cause));
    }
}
