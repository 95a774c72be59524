package dev.lockstep.cli.quorum.host;

import dev.lockstep.block.encryption.EncryptionKey;
import dev.lockstep.colo.PairTls;
import dev.lockstep.colo.protocol.KeyTag;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.UriTls;
import dev.lockstep.scrub.ScrubSettings;
import java.nio.file.Path;
import java.time.Duration;
import org.jspecify.annotations.Nullable;

/// The settings of one host of a named quorum, and the addresses that follow from them.
///
/// @param host this host's name in the layout
/// @param listen where other hosts reach this host's images. Their monitor has the next port, and all hosts have the
///     same ports
/// @param keys the file with the pre-shared key
/// @param diskKey encrypts the disk; null if nothing does
public record HostOptions(
        String name,
        String host,
        Path layoutFile,
        Address export,
        Address monitor,
        Address.Tcp listen,
        Path keys,
        String username,
        Duration ioTimeout,
        ScrubSettings scrubs,
        @Nullable EncryptionKey diskKey) {
    KeyTag keyTag() {
        return KeyTag.of(diskKey);
    }

    PairTls tls() {
        return PairTls.preSharedKeys(keys, username);
    }

    Address listenOf(String other) {
        return Address.parse(other + ":" + listen.port());
    }

    Address monitorOf(String other) {
        return Address.parse(other + ":" + (listen.port() + 1));
    }

    /// Returns the path or the URI with which this host opens a child.
    String sourceOf(Child child) {
        if (child.host().isEmpty() || child.isOn(host)) {
            return child.location();
        }
        // The quorum compares the ends of the names of missing children, so the host's name comes last.
        UriTls tls = new UriTls(null, keys, username, child.host(), true);
        return new NbdUri(listenOf(child.host()), exportName(child, host), tls).format();
    }

    /// Returns the name under which a child's host exports it to a server.
    static String exportName(Child child, String server) {
        return child.location() + "@" + server;
    }
}
