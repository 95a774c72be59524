package dev.lockstep.cluster.access;

import dev.lockstep.colo.PairTls;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.tls.PskSessions;
import dev.lockstep.nbd.tls.ReloadedFiles;
import dev.lockstep.nbd.tls.TlsCredentials.Endpoint;
import java.io.IOException;
import java.util.List;
import java.util.Set;

/// The keys of a running host. Its TLS connections follow changes of the key file. Thread-safe.
public final class HostKeys {
    /// The steps that act outside the service, which may lack the permission for them.
    public interface Installer {
        /// Replaces the key file and the certificates; see [KeyFiles#write].
        void install(KeyRing ring) throws IOException, InterruptedException;

        /// Stores the key of an encrypted volume in [KeyFiles#volumeKeys].
        void install(VolumeKey key) throws IOException;

        /// Restarts this host's member of etcd, which reads its authorities only when it starts.
        ///
        /// @return false if no service manager runs it, so that the operator has to restart it
        boolean restartEtcd() throws IOException, InterruptedException;

        /// Returns the fingerprints of the keys that this host's member of etcd trusts; none if it does not respond.
        default Set<String> trustedKeys(Address member) {
            return EtcdTrust.of(member);
        }
    }

    private final KeyFiles files;
    private final Installer installer;
    private final ReloadedFiles<KeyRing> ring;
    private final PskSessions sessions;

    /// Does not read the files yet.
    public HostKeys(KeyFiles files, Installer installer) {
        this.files = files;
        this.installer = installer;
        ring = new ReloadedFiles<>(List.of(files.keyFile()), () -> KeyRing.read(files.keyFile()));
        sessions = new PskSessions(files.keyFile(), ring);
    }

    public KeyRing ring() throws IOException {
        return ring.current();
    }

    public PairTls tls() {
        return new PairTls(sessions.credentials(Endpoint.SERVER), sessions.credentials(Endpoint.CLIENT), null);
    }

    public PskSessions sessions() {
        return sessions;
    }

    public KeyFiles files() {
        return files;
    }

    /// Makes the files hold these keys, and completes an installation that was interrupted. Only one thread at a
    /// time calls this.
    public void install(KeyRing wanted) throws IOException, InterruptedException {
        if (!wanted.equals(ring()) || files.isUnfinished()) {
            installer.install(wanted);
        }
        if (!wanted.equals(ring())) {
            throw new IOException(
                    "the service cannot read the new %s; check its permissions".formatted(files.keyFile()));
        }
    }

    public Installer installer() {
        return installer;
    }
}
