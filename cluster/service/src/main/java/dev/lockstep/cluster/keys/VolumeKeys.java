package dev.lockstep.cluster.keys;

import static dev.lockstep.block.encryption.DiskEncryption.HEADER_BYTES;
import static java.nio.charset.StandardCharsets.ISO_8859_1;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.RangeLock;
import dev.lockstep.block.crypto.SectorCipher;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.luks.LuksDevice;
import dev.lockstep.cluster.access.HostKeys;
import dev.lockstep.cluster.access.VolumeKey;
import dev.lockstep.cluster.advice.Action;
import dev.lockstep.cluster.advice.Advice;
import dev.lockstep.cluster.call.Call;
import dev.lockstep.cluster.catalog.HostRecord;
import dev.lockstep.cluster.catalog.VolumeRecord;
import dev.lockstep.cluster.host.HostCalls;
import dev.lockstep.cluster.host.LocalHost;
import dev.lockstep.colo.volume.ClientLayer;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.command.Command.Nothing;
import dev.lockstep.runtime.Loop;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.NoSuchFileException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.locks.ReentrantLock;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// This host's [VolumeKey]s. Its loop fetches the missing ones from the other hosts. Thread-safe.
///
/// The files lie beside the cluster's key, and so outside the pools. They outlive their volumes, so that a backup can
/// be restored without the passphrase. Only a key's content identifies it, so a damaged file counts as missing.
public final class VolumeKeys implements Loop.Step {
    public record Add(
            @Argument("The LUKS volume key, in hexadecimal.")
            String key) {}

    private record Fetch(@Argument("The IDs of the keys.") List<String> ids) {}

    public static final Call<Add, Nothing> UNLOCK = Call.command(
            "x-host-unlock",
            "Stores the key of an encrypted volume, and passes it to the online hosts.",
            Add.class,
            Nothing.class);

    private static final Call<Add, Nothing> ADD =
            Call.internal("x-host-add-volume-key", "Stores the key of an encrypted volume.", Add.class, Nothing.class);

    private static final Call<Fetch, String[]> FETCH = Call.internal(
            "x-host-volume-keys", "Returns those of the volume keys that this host has.", Fetch.class, String[].class);

    private static final Duration FETCH_INTERVAL = Duration.ofSeconds(2);
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.cluster");

    private record Known(VolumeKey key, SectorCipher cipher) {}

    private final LocalHost host;
    private final Path directory;

    /// By the key's ID.
    private final Map<String, Known> known = new ConcurrentHashMap<>();

    /// The known keys whose files have yet to be written.
    private final Set<VolumeKey> unsaved = ConcurrentHashMap.newKeySet();

    /// Is held while a file is written.
    private final ReentrantLock saving = new ReentrantLock();

    public VolumeKeys(LocalHost host) {
        this.host = host;
        HostKeys keys = host.config().keys();
        directory = keys == null
                ? Path.of(host.config().pool() + ".volume-keys")
                : keys.files().volumeKeys();
    }

    /// Reads the stored keys. A failure leaves them to be fetched.
    public void load() {
        try (Stream<Path> files = Files.list(directory)) {
            for (Path file : files.toList()) {
                String text = Files.readString(file, ISO_8859_1);
                if (VolumeKey.isKey(text)) {
                    remember(new VolumeKey(text));
                }
            }
        } catch (NoSuchFileException _) {
            // There has never been an encrypted volume.
        } catch (IOException e) {
            LOG.warn("cannot read the keys of the encrypted volumes: {}", FileErrors.describe(e));
        }
    }

    public List<Command<?>> commands() {
        return List.of(
                UNLOCK.perform(it -> {
                    add(it);
                    var _ = host.peers().gather(HostCalls.online(host), ADD, it);
                }),
                ADD.perform(this::add),
                FETCH.serve(it -> it.ids().stream()
                        .flatMap(id -> Stream.ofNullable(known.get(id)))
                        .map(entry -> entry.key().hex())
                        .toArray(String[]::new)));
    }

    private void add(Add request) throws IOException {
        if (!VolumeKey.isKey(request.key())) {
            throw new IOException("cannot store the volume key: it must have 128 hexadecimal digits");
        }
        VolumeKey key = new VolumeKey(request.key());
        receive(key);
        save(key);
    }

    private void remember(VolumeKey key) {
        known.put(key.id(), new Known(key, key.cipher()));
    }

    private void receive(VolumeKey key) {
        remember(key);
        unsaved.add(key);
    }

    private void save(VolumeKey key) throws IOException {
        HostKeys keys = host.config().keys();
        saving.lock();
        try {
            if (!unsaved.contains(key)) {
                return;
            }
            if (keys == null) {
                key.write(directory, null);
            } else {
                keys.installer().install(key);
            }
            unsaved.remove(key);
        } catch (IOException e) {
            throw new IOException(
                    "cannot store a volume's key in %s on %s: %s"
                            .formatted(directory, host.name(), FileErrors.describe(e)),
                    e);
        } finally {
            saving.unlock();
        }
    }

    @Override
    public Duration run() throws IOException {
        Set<String> missing = missing();
        if (!missing.isEmpty()) {
            // The saved catalog names the hosts even without etcd.
            List<HostRecord> hosts = host.view().catalog().presentHosts();
            host.peers().gather(hosts, FETCH, new Fetch(List.copyOf(missing))).values().stream()
                    .flatMap(Stream::of)
                    .map(VolumeKey::new)
                    .forEach(this::receive);
        }
        for (VolumeKey key : unsaved) {
            save(key);
        }
        return missing().isEmpty() ? Loop.UNTIL_WOKEN : FETCH_INTERVAL;
    }

    /// Returns the IDs of the keys that the catalog's volumes need, and that this host lacks.
    public Set<String> missing() {
        return host.view().catalog().volumes().values().stream()
                .flatMap(volume -> Stream.ofNullable(volume.keyId()))
                .filter(id -> !known.containsKey(id))
                .collect(Collectors.toSet());
    }

    /// Returns the layer that decrypts a volume or one of its snapshots; empty if the volume is not encrypted.
    public Optional<ClientLayer> layer(VolumeRecord volume) {
        return Optional.ofNullable(volume.keyId()).map(id -> new Layer(volume.name(), id));
    }

    private final class Layer implements ClientLayer {
        private final String volume;
        private final String keyId;

        /// Orders the partial writes to a sector that arrive on different connections.
        private final RangeLock sectorLock = new RangeLock();

        Layer(String volume, String keyId) {
            this.volume = volume;
            this.keyId = keyId;
        }

        @Override
        public BlockDevice over(String disk, Gate stored) {
            return LuksDevice.thin(stored, HEADER_BYTES, this::cipher, sectorLock);
        }

        private SectorCipher cipher() throws BlockException {
            Known entry = known.get(keyId);
            if (entry == null) {
                throw new BlockException(BlockException.Kind.DENIED, describeLack());
            }
            return entry.cipher();
        }

        @Override
        public Optional<String> refusal() {
            return known.containsKey(keyId) ? Optional.empty() : Optional.of(describeLack());
        }

        private String describeLack() {
            String command = Advice.to(Action.UNLOCK_VOLUME).onVolume(volume).command();
            return "the volume %s is encrypted, and %s lacks its key; start a host that has it, or run %s"
                    .formatted(volume, host.name(), command);
        }
    }
}
