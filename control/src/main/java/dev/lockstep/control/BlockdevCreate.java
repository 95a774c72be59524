package dev.lockstep.control;

import com.fasterxml.jackson.databind.JsonNode;
import dev.lockstep.block.BlockException;
import dev.lockstep.block.BlockException.Kind;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.format.DiskFormat;
import dev.lockstep.block.format.FreshFile;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.Access.Sharing;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.luks.LuksLock;
import dev.lockstep.block.luks.LuksVolume;
import dev.lockstep.block.open.Formats;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.OptionReader;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.qcow2.create.CreateOptions;
import dev.lockstep.block.qcow2.create.Preallocation;
import dev.lockstep.block.qcow2.create.Qcow2Creator;
import dev.lockstep.block.qcow2.layout.CompressionType;
import dev.lockstep.block.qed.QedCreator;
import dev.lockstep.image.JsonOptions;
import dev.lockstep.image.NewLock;
import dev.lockstep.image.NewOverlayImage;
import dev.lockstep.image.OneFileImage;
import dev.lockstep.image.StoredFile;
import dev.lockstep.image.UserObjects;
import dev.lockstep.qmp.Json;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Locale;
import java.util.Map;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/// `blockdev-create`: a job that makes a file, or an image in one.
final class BlockdevCreate {
    private static final int SECTOR_BYTES = 512;

    private final Names names;
    private final Graph graph;
    private final NodeCommands nodes;
    private final JobCommands jobs;
    private final UserObjects objects;

    /// What can be made.
    enum Format {
        FILE,
        GLUSTER,
        RBD,
        LUKS,
        QCOW2,
        QED,
        PARALLELS,
        QCOW,
        VDI,
        VHDX,
        VMDK,
        VPC
    }

    /// Versions of qcow2.
    enum Version {
        V2,
        V3
    }

    /// How clusters are compressed.
    enum Compression {
        ZLIB,
        ZSTD
    }

    /// Arguments of `blockdev-create`.
    record Creation(
            @Argument("What to call the job. It stays until job-dismiss.")
            String jobId,

            @Argument("What to make.") NewImage options) {}

    /// What is to be made.
    record NewImage(
            @Argument("What to make.") Format driver,

            @Argument("Its length in bytes; for an image that of the disk.")
            long size,

            @Argument("For a file: its name. What it held is gone.") @Nullable
            String filename,

            @Argument("For a file on a GlusterFS volume or an RBD image: how it is opened.") @Nullable
            JsonNode location,

            @Argument("For an image: the node that it is written to, by name or described.") @Nullable
            JsonNode file,

            @Argument("What takes its place at once.") @Nullable
            Preallocation preallocation,

            @Argument("Taken and without effect.") @Nullable Boolean nocow,
            @Argument("Taken and without effect.") @Nullable Long extentSizeHint,

            @Argument("The name that the image tells of the one below it.") @Nullable
            String backingFile,

            @Argument("The format of that one.") @Nullable String backingFmt,
            @Argument("In bytes.") @Nullable Long clusterSize,

            @Argument("qcow2: `v3` unless it is given.") @Nullable
            Version version,

            @Argument("qcow2: the node that is to hold the guest's data.") @Nullable
            JsonNode dataFile,

            @Argument("qcow2: whether that stays a raw image of the disk.") @Nullable
            Boolean dataFileRaw,

            @Argument("qcow2: whether clusters have subclusters.") @Nullable
            Boolean extendedL2,

            @Argument("qcow2: whether refcounts may be written late.") @Nullable
            Boolean lazyRefcounts,

            @Argument("qcow2: 16 unless it is given.") @Nullable
            Long refcountBits,

            @Argument("qcow2: `zlib` unless it is given.") @Nullable
            Compression compressionType,

            @Argument("QED: how many clusters a table has.") @Nullable
            Long tableSize,

            @Argument("VHD, VHDX and VMDK: as for `img create`, but only those of one file.") @Nullable
            String subformat,

            @Argument("VHD: whether the length is kept though it has no geometry.") @Nullable
            Boolean forceSize,

            @Argument("VHDX: in bytes.") @Nullable Long logSize,
            @Argument("VHDX: in bytes.") @Nullable Long blockSize,

            @Argument("VHDX: taken and without effect.") @Nullable
            Boolean blockStateZero,

            @Argument("VMDK: `ide` unless it is given.") @Nullable
            String adapterType,

            @Argument("VMDK: the version of the hardware.") @Nullable
            String hwversion,

            @Argument("VMDK: the version of the guest's tools.") @Nullable
            String toolsversion,

            @Argument("VMDK: whether tables can say that a grain is zeroes.") @Nullable
            Boolean zeroedGrain,

            @Argument("qcow2: how it is encrypted: `format` is `luks`, with the options of LUKS.") @Nullable
            JsonNode encrypt,

            @Argument("LUKS: the secret that is the password.") @Nullable
            String keySecret,

            @Argument("LUKS: `aes-256` unless it is given.") @Nullable
            String cipherAlg,

            @Argument("LUKS: `xts` unless it is given.") @Nullable
            String cipherMode,

            @Argument("LUKS: `plain64` unless it is given.") @Nullable
            String ivgenAlg,

            @Argument("LUKS: the hash of `essiv`.") @Nullable
            String ivgenHashAlg,

            @Argument("LUKS: how passwords are hashed; `sha256` unless it is given.") @Nullable
            String hashAlg,

            @Argument("LUKS: how many milliseconds checking the password takes.") @Nullable
            Long iterTime) {
        /// What an encrypted image is locked with, or null.
        private @Nullable LuksLock lock(UserObjects objects) throws BlockException {
            Options said = encrypt == null ? Options.EMPTY : JsonOptions.of(encrypt);
            if (driver == Format.LUKS) {
                Map<String, Object> given = new LinkedHashMap<>();
                given.put("key-secret", keySecret);
                given.put("cipher-alg", cipherAlg);
                given.put("cipher-mode", cipherMode);
                given.put("ivgen-alg", ivgenAlg);
                given.put("ivgen-hash-alg", ivgenHashAlg);
                given.put("hash-alg", hashAlg);
                given.put("iter-time", iterTime);
                given.values().removeIf(Objects::isNull);
                said = JsonOptions.of(Json.of(given));
            } else if (encrypt == null) {
                return null;
            } else if (!new Option.Text("luks").equals(said.find("format"))) {
                throw new BlockException(Kind.UNSUPPORTED, "'encrypt.format' is luks alone");
            }
            OptionReader options = new OptionReader("the new image", said.without("format"));
            NewLock lock = NewLock.read(options, "key-secret", objects);
            options.finish();
            return lock.lock();
        }

        private CreateOptions qcow2(@Nullable String data, @Nullable LuksLock lock) {
            return new CreateOptions(
                    size,
                    version == Version.V2 ? 2 : 3,
                    number(clusterSize, CreateOptions.CLUSTER_SIZE_DEFAULT),
                    number(refcountBits, CreateOptions.REFCOUNT_BITS_DEFAULT),
                    backingFile,
                    backingFmt,
                    Boolean.TRUE.equals(lazyRefcounts),
                    Boolean.TRUE.equals(extendedL2),
                    compressionType == Compression.ZSTD ? CompressionType.ZSTD : CompressionType.DEFLATE,
                    data,
                    Boolean.TRUE.equals(dataFileRaw),
                    preallocation == null ? Preallocation.OFF : preallocation,
                    lock);
        }

        private dev.lockstep.block.qed.CreateOptions qed() {
            return new dev.lockstep.block.qed.CreateOptions(
                    size,
                    number(clusterSize, dev.lockstep.block.qed.CreateOptions.CLUSTER_SIZE_DEFAULT),
                    number(tableSize, dev.lockstep.block.qed.CreateOptions.TABLE_SIZE_DEFAULT),
                    backingFile,
                    backingFmt);
        }

        /// What is given for a [DiskFormat], by the names of its settings.
        private Map<String, String> settings() {
            Map<String, Object> given = new LinkedHashMap<>();
            given.put("backing_file", backingFile);
            given.put("cluster_size", clusterSize);
            given.put("encrypt", encrypt);
            given.put(
                    driver == Format.VDI ? "static" : "preallocation",
                    preallocation == null ? null : preallocation != Preallocation.OFF);
            given.put("subformat", subformat);
            given.put("force_size", forceSize);
            given.put("log_size", logSize);
            given.put("block_size", blockSize);
            given.put("block_state_zero", blockStateZero);
            given.put("adapter_type", adapterType);
            given.put("hwversion", hwversion);
            given.put("toolsversion", toolsversion);
            given.put("zeroed_grain", zeroedGrain);
            given.values().removeIf(Objects::isNull);
            Map<String, String> settings = new LinkedHashMap<>();
            given.forEach((name, value) ->
                    settings.put(name, value instanceof Boolean on ? (on ? "on" : "off") : value.toString()));
            return settings;
        }

        /// How it is opened if it is a file, or null.
        private @Nullable Options holder() {
            String name = driver.name().toLowerCase(Locale.ROOT);
            if (filename != null && driver == Format.FILE) {
                return Options.EMPTY.with("driver", name).with("filename", filename);
            }
            if (location == null || !location.isObject()) {
                return null;
            }
            Options place = JsonOptions.of(location).with("driver", name);
            return driver == Format.RBD && clusterSize != null
                    ? place.with("cluster-size", Long.toString(clusterSize))
                    : place;
        }

        private boolean isFile() {
            return driver == Format.FILE || driver == Format.GLUSTER || driver == Format.RBD;
        }

        private static int number(@Nullable Long given, int otherwise) {
            return given == null ? otherwise : Math.clamp(given, -1, Integer.MAX_VALUE);
        }
    }

    BlockdevCreate(Names names, NodeCommands nodes, JobCommands jobs, UserObjects objects) {
        this.objects = objects;
        this.names = names;
        this.graph = names.graph();
        this.nodes = nodes;
        this.jobs = jobs;
    }

    Command<?> command() {
        return Command.action(
                "blockdev-create", "Makes a file, or an image in a node, as a job.", Creation.class, this::create);
    }

    private void create(Creation asked) throws QmpException {
        NewImage image = asked.options();
        if (image.isFile() ? image.holder() == null : image.file() == null) {
            String missing = image.driver() == Format.FILE ? "filename" : "location";
            throw new QmpException("Parameter 'options.%s' is missing".formatted(image.isFile() ? missing : "file"));
        }
        ImageWork.start(jobs, asked.jobId(), "create", List.of(), () -> make(image));
    }

    private void make(NewImage image) throws IOException {
        if (image.size() < 0) {
            throw new QmpException("'size' is %d: give a length from 0".formatted(image.size()));
        }
        Options holder = image.isFile() ? image.holder() : null;
        if (holder != null) {
            makeFile(image, holder);
            return;
        }
        if (image.size() % SECTOR_BYTES != 0) {
            throw new QmpException("Image size must be a multiple of 512 bytes");
        }
        if (image.backingFmt() != null && image.backingFile() == null) {
            throw new QmpException("Backing format cannot be used without backing file");
        }
        LuksLock lock = image.lock(objects);
        Gate file = connect(Objects.requireNonNull(image.file()));
        JsonNode dataFile = image.dataFile();
        Gate data = null;
        try {
            data = dataFile == null ? null : connect(dataFile);
            DiskFormat format = Formats.find(JobCommands.name(image.driver()));
            if (format != null) {
                String name = Objects.requireNonNull(graph.target(file)).filename();
                new OneFileImage(file, name).create(format, image.size(), image.settings());
            } else if (image.driver() == Format.QED) {
                QedCreator.create(file, image.qed());
            } else if (image.driver() == Format.LUKS) {
                boolean _ = FreshFile.empty(file, SECTOR_BYTES);
                FreshFile.setLength(file, LuksVolume.OVERHEAD_BYTES + image.size());
                LuksVolume _ = LuksVolume.create(file, 0, Objects.requireNonNull(lock));
            } else {
                Node node = data == null ? null : graph.target(data);
                String name = node == null ? null : nodes.nodeNames().asDataFile(node);
                Qcow2Creator.create(file, data, image.qcow2(name, lock));
            }
            file.flush();
        } finally {
            graph.disconnect(file);
            if (data != null) {
                graph.disconnect(data);
            }
        }
    }

    private void makeFile(NewImage image, Options file) throws IOException {
        boolean stored = StoredFile.is(file);
        if (!stored) {
            NewOverlayImage.make(file, "raw", image.size(), null);
        }
        Gate made = connect(nodes.open(stored ? file.with("create", "on") : file), true);
        try {
            if (stored) {
                boolean _ = FreshFile.empty(made, 0);
                FreshFile.setExactLength(made, image.size());
            }
            if (image.preallocation() != null && image.preallocation() != Preallocation.OFF) {
                made.zero(0, made.size(), WriteFlag.NONE);
            }
        } finally {
            graph.disconnect(made);
        }
    }

    private Gate connect(JsonNode reference) throws IOException {
        boolean described = reference.isObject();
        Node node = described
                ? nodes.open(JsonOptions.of(reference))
                : names.node(null, names.nodeNameOf(reference.asText()));
        return connect(node, described);
    }

    /// @param described whether the node was opened for this, and goes with it
    private Gate connect(Node node, boolean described) throws BlockException {
        try {
            Gate edge = graph.connect(node, "blockdev-create", new Access(false, Sharing.NOBODY));
            if (described) {
                graph.leaveToUsers(node);
            }
            return edge;
        } catch (BlockException e) {
            if (described) {
                graph.remove(node);
            }
            throw e;
        }
    }
}
