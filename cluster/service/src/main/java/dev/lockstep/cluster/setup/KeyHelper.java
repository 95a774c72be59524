package dev.lockstep.cluster.setup;

import static java.nio.charset.StandardCharsets.UTF_8;

import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.text.TextFile;
import dev.lockstep.cluster.access.HostKeys;
import dev.lockstep.cluster.access.KeyFiles;
import dev.lockstep.cluster.access.KeyRing;
import dev.lockstep.cluster.access.SetupFiles;
import dev.lockstep.cluster.access.VolumeKey;
import java.io.IOException;
import java.io.InputStream;
import java.net.UnixDomainSocketAddress;
import java.nio.channels.Channels;
import java.nio.channels.SocketChannel;
import java.nio.file.Path;
import java.util.Objects;

/// Both ends of `lockstep-keys.socket`. The packaged service can neither write `/etc/lockstep` nor restart etcd, so a
/// helper with root's permissions does that.
///
/// A request is the text of a [KeyRing], that of a [VolumeKey] or the word `restart-etcd`, up to the end of the input.
/// The reply is [#OK] or an error. The request chooses no path and no command.
public final class KeyHelper implements HostKeys.Installer {
    public static final String OK = "ok";

    private static final Path SOCKET = Path.of("/run/lockstep-keys.sock");
    private static final String RESTART_ETCD = "restart-etcd";
    private static final int MESSAGE_BYTES_MAX = 4096;

    /// A service that is not packaged owns its files.
    private record Direct(KeyFiles files) implements HostKeys.Installer {
        @Override
        public void install(KeyRing ring) throws IOException {
            write(files, ring);
        }

        @Override
        public void install(VolumeKey key) throws IOException {
            key.write(files.volumeKeys(), files.serviceGroup());
        }

        @Override
        public boolean restartEtcd() {
            return false;
        }
    }

    private KeyHelper() {}

    /// Returns the installer for a host: the helper if it is packaged, and otherwise the service itself.
    public static HostKeys.Installer installer(KeyFiles files) {
        Path directory = Objects.requireNonNull(files.keyFile().toAbsolutePath().getParent());
        return SystemServices.manages(directory) ? new KeyHelper() : new Direct(files);
    }

    /// Executes one request, as root.
    public static void serve(InputStream input, KeyFiles files) throws IOException, InterruptedException {
        TextFile request = TextFile.decode("the request", input.readNBytes(MESSAGE_BYTES_MAX));
        if (VolumeKey.isKey(request.text())) {
            new Direct(files).install(new VolumeKey(request.text()));
        } else if (!request.text().equals(RESTART_ETCD)) {
            write(files, KeyRing.parse("the request", request));
        } else if (files.hasMember()) {
            SystemServices.restartEtcd();
        }
    }

    private static void write(KeyFiles files, KeyRing ring) throws IOException {
        try {
            files.write(new SetupFiles(), ring);
        } catch (IOException e) {
            throw new IOException("cannot write the keys: " + FileErrors.describe(e), e);
        }
    }

    @Override
    public void install(KeyRing ring) throws IOException {
        send(ring.text());
    }

    @Override
    public void install(VolumeKey key) throws IOException {
        send(key.hex());
    }

    @Override
    public boolean restartEtcd() throws IOException {
        send(RESTART_ETCD);
        return true;
    }

    /// The unit's `RuntimeMaxSec` limits the wait for the reply.
    private static void send(String request) throws IOException {
        String reply;
        try (SocketChannel helper = SocketChannel.open(UnixDomainSocketAddress.of(SOCKET))) {
            Channels.newOutputStream(helper).write(request.getBytes(UTF_8));
            helper.shutdownOutput();
            reply = new String(Channels.newInputStream(helper).readNBytes(MESSAGE_BYTES_MAX), UTF_8).strip();
        } catch (IOException e) {
            throw new IOException(
                    "cannot use %s (%s); run `systemctl start lockstep-keys.socket`".formatted(SOCKET, e.getMessage()),
                    e);
        }
        if (!reply.equals(OK)) {
            throw new IOException(
                    reply.isEmpty() ? "the key helper has failed; `journalctl -u 'lockstep-keys@*'` shows why" : reply);
        }
    }
}
