package dev.lockstep.colo.link;

import dev.lockstep.block.BlockException;
import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.machine.Member;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteExport;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.nbd.client.RemoteServer;
import dev.lockstep.qmp.QmpClient;
import dev.lockstep.qmp.QmpException;
import dev.lockstep.qmp.VolumeSelector;
import java.io.IOException;
import java.time.Duration;

/// The addresses of the other node.
///
/// @param target its `--listen` address, with the pair's name as the export
/// @param monitor its `--monitor` address
/// @param volumeId the ID of the volume in a cluster; otherwise empty
public record Peer(NbdUri target, Address monitor, PairTls tls, String volumeId) {
    /// Creates the addresses of a node outside a cluster.
    public Peer(NbdUri target, Address monitor, PairTls tls) {
        this(target, monitor, tls, "");
    }

    /// Returns the addresses of a member of the named volume.
    public static Peer of(Member member, String volume, String volumeId, PairTls tls) {
        return new Peer(
                new NbdUri(Address.parse(member.listen()), volume), Address.parse(member.monitor()), tls, volumeId);
    }

    VolumeSelector selector() {
        return new VolumeSelector(target.export(), volumeId);
    }

    /// Returns the options for an export of the peer's `--listen` address.
    ///
    /// @param suffix the part of the export's name after the pair's name and a slash
    public RemoteOptions options(String suffix) {
        return options(new NbdUri(target.address(), target.export() + "/" + suffix, target.tls()));
    }

    private RemoteOptions options(NbdUri uri) {
        RemoteOptions options = RemoteOptions.of(uri).withWaitersRead();
        return tls.isOn() ? options.withTls(tls.client(target.address())) : options;
    }

    /// Checks that the target answers and is not an export for guests.
    void requireTarget(Duration timeout) throws IOException {
        try (RemoteServer server = RemoteServer.connect(options(target).withDeadlines(timeout, timeout))) {
            if (has(server, target.export())) {
                throw new QmpException("%s is an export for guests; give the secondary's --listen".formatted(target));
            }
        }
    }

    private static boolean has(RemoteServer server, String export) {
        try {
            RemoteExport _ = server.describe(export);
            return true;
        } catch (BlockException _) {
            return false;
        }
    }

    /// Connects to the monitor of the peer's node.
    public QmpClient connect(Duration timeout, QmpClient.Listener listener) throws IOException, InterruptedException {
        return QmpClient.connect(
                monitor, timeout, tls.client(monitor), selector().toString(), listener);
    }
}
