package dev.lockstep.control.blockjob;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.format.DiskFormat.Files.Writing;
import dev.lockstep.block.graph.Access;
import dev.lockstep.block.graph.Access.Sharing;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.graph.Graph;
import dev.lockstep.block.graph.Node;
import dev.lockstep.block.open.BlankCheck;
import dev.lockstep.block.open.ImageName;
import dev.lockstep.block.open.Inherited;
import dev.lockstep.block.open.Option;
import dev.lockstep.block.open.Options;
import dev.lockstep.block.qcow2.create.Preallocation;
import dev.lockstep.block.replication.UncommittedWrites;
import dev.lockstep.control.command.Argument;
import dev.lockstep.control.command.Command;
import dev.lockstep.control.job.ImageWork;
import dev.lockstep.control.job.JobCommands;
import dev.lockstep.control.lookup.Names;
import dev.lockstep.control.node.NodeCommands;
import dev.lockstep.control.node.TargetConsent;
import dev.lockstep.control.node.TargetRules;
import dev.lockstep.image.ImageFiles;
import dev.lockstep.image.ImageSpec;
import dev.lockstep.image.JsonOptions;
import dev.lockstep.image.NeededFiles;
import dev.lockstep.image.NewFile;
import dev.lockstep.image.NewImage;
import dev.lockstep.image.NewImage.Unchecked;
import dev.lockstep.image.OneFileImage;
import dev.lockstep.image.OverlayRecords;
import dev.lockstep.image.UserObjects;
import dev.lockstep.qmp.QmpException;
import java.io.IOException;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import org.jspecify.annotations.Nullable;
import tools.jackson.databind.JsonNode;

/// `blockdev-create`: a job that creates a file, or formats a node with an image.
///
/// It translates QMP's option names to those of `img create`, and [NewImage] does the rest.
@SuppressWarnings("InvalidBlockTag")
public final class BlockdevCreate {
    private final Names names;
    private final Graph graph;
    private final NodeCommands nodes;
    private final JobCommands jobs;
    private final UserObjects objects;

    /// A driver that can create images.
    public enum Format {
        FILE("filename preallocation nocow extent-size-hint"),
        GLUSTER("location preallocation"),
        RBD("location preallocation cluster-size encrypt"),
        LUKS("file preallocation key-secret cipher-alg cipher-mode ivgen-alg ivgen-hash-alg hash-alg iter-time"),
        QCOW2("file data-file data-file-raw extended-l2 version backing-file backing-fmt encrypt cluster-size"
                + " preallocation lazy-refcounts refcount-bits compression-type"),
        QED("file backing-file backing-fmt cluster-size table-size"),
        PARALLELS("file cluster-size"),
        QCOW("file backing-file"),
        VDI("file preallocation"),
        VHDX("file log-size block-size subformat block-state-zero"),
        VMDK("file subformat backing-file adapter-type hwversion toolsversion zeroed-grain"),
        VPC("file subformat force-size");

        /// The driver's options besides `driver` and `size`, separated by spaces. The first is required.
        private final String options;

        Format(String options) {
            this.options = options;
        }

        private List<String> options() {
            return List.of(options.split(" "));
        }
    }

    /// The qcow2 version.
    enum Version {
        V2,
        V3
    }

    /// The qcow2 compression type.
    enum Compression {
        ZLIB,
        ZSTD
    }

    /// Arguments of `blockdev-create`.
    record Creation(
            @Argument("The job ID. The job remains until `job-dismiss`.")
            String jobId,

            CreateOptions options,

            @Argument(value = TargetConsent.FORCE, otherwise = "false")
            boolean force) {}

    /// The options of all drivers. The components define the schema; most values are read from `all`.
    public record CreateOptions(
            @Argument("The format or protocol.") Format driver,
            long size,
            @Nullable String filename,
            @Nullable JsonNode location,
            @Nullable JsonNode file,
            @Nullable Preallocation preallocation,
            @Nullable Boolean nocow,
            @Nullable Long extentSizeHint,
            @Nullable String backingFile,
            @Nullable String backingFmt,
            @Nullable Long clusterSize,
            @Nullable Version version,
            @Nullable JsonNode dataFile,
            @Nullable Boolean dataFileRaw,
            @Nullable Boolean extendedL2,
            @Nullable Boolean lazyRefcounts,
            @Nullable Long refcountBits,
            @Nullable Compression compressionType,
            @Nullable Long tableSize,

            @Argument("`vpc`, `vhdx`, `vmdk`: as for `img create`; only single-file subformats.") @Nullable
            String subformat,

            @Nullable Boolean forceSize,
            @Nullable Long logSize,
            @Nullable Long blockSize,
            @Nullable Boolean blockStateZero,
            @Nullable String adapterType,
            @Nullable String hwversion,
            @Nullable String toolsversion,
            @Nullable Boolean zeroedGrain,
            @Nullable JsonNode encrypt,
            @Nullable String keySecret,
            @Nullable String cipherAlg,
            @Nullable String cipherMode,
            @Nullable String ivgenAlg,
            @Nullable String ivgenHashAlg,
            @Nullable String hashAlg,
            @Nullable Long iterTime,
            Options all) {
        private void check() throws QmpException {
            List<String> known = driver.options();
            for (String key : all.values().keySet()) {
                if (!known.contains(key) && !key.equals("driver") && !key.equals("size")) {
                    throw new QmpException("Parameter 'options.%s' is unexpected".formatted(key));
                }
            }
            if (all.find(known.getFirst()) == null || (location != null && !location.isObject())) {
                throw new QmpException("Parameter 'options.%s' is missing".formatted(known.getFirst()));
            }
        }

        /// The options under the names of `img create -o`, without those that locate the file.
        private Options createOptions() throws QmpException {
            Options options = Options.EMPTY;
            for (Map.Entry<String, Option> given : all.values().entrySet()) {
                String key = given.getKey();
                boolean locates = key.equals("driver")
                        || key.equals(driver.options().getFirst())
                        || (driver == Format.RBD && (key.equals("cluster-size") || key.equals("encrypt")));
                String name = key.equals("version") ? "compat" : driver == Format.LUKS ? key : key.replace('-', '_');
                options = locates ? options : options.with(name, given.getValue());
            }
            if (driver != Format.VDI || preallocation == null) {
                return options;
            } else if (preallocation != Preallocation.OFF && preallocation != Preallocation.METADATA) {
                throw new QmpException("Preallocation mode not supported for vdi");
            }
            return options.without("preallocation")
                    .with("static", new Option.Bool(preallocation == Preallocation.METADATA));
        }

        /// The options that create and open a GlusterFS file or an RBD image.
        private Options volume(JsonNode place) {
            Options volume = JsonOptions.of(place)
                    .with("driver", JobCommands.name(driver))
                    .with("create", "on");
            volume = clusterSize == null ? volume : volume.with("cluster-size", new Option.Whole(clusterSize));
            return encrypt == null ? volume : volume.with("encrypt", JsonOptions.value(encrypt));
        }
    }

    /// The nodes that receive an image.
    ///
    /// @param data the external data file, whose content is kept; null if there is none
    private record NodeFiles(
            Gate file, String filename, @Nullable Gate data) implements ImageFiles {
        @Override
        public void withDataFile(String name, Writing writing) throws BlockException {
            writing.to(Objects.requireNonNull(data));
        }

        @Override
        public void make(String name, Writing writing) throws BlockException {
            new OneFileImage(file, filename).make(name, writing);
        }

        @Override
        public void look(String name, Writing reading) throws BlockException {
            new OneFileImage(file, filename).look(name, reading);
        }
    }

    public BlockdevCreate(Names names, NodeCommands nodes, JobCommands jobs, UserObjects objects) {
        this.objects = objects;
        this.names = names;
        this.graph = names.graph();
        this.nodes = nodes;
        this.jobs = jobs;
    }

    public Command<?> command() {
        return Command.action("blockdev-create", Creation.class, this::create);
    }

    private void create(Creation asked) throws QmpException {
        asked.options().check();
        ImageWork.start(
                jobs,
                asked.jobId(),
                "create",
                List.of(),
                job -> create(asked.options(), TargetConsent.check(asked.force(), () -> job.advance(0, 0))));
    }

    private void create(CreateOptions asked, BlankCheck check) throws IOException {
        if (asked.size() < 0) {
            throw new QmpException("'size' is %d: it must not be negative".formatted(asked.size()));
        }
        Options options = asked.createOptions();
        if (asked.file() != null) {
            format(asked, asked.file(), options, check);
            return;
        }
        String name = Objects.requireNonNullElse(asked.filename(), "");
        var image = NewImage.of("raw", options, new Unchecked(name, objects));
        if (asked.location() == null) {
            NewFile.Undoing _ =
                    NewFile.of("file:" + name, Inherited.NOTHING).with(check).create(image);
            return;
        }
        Gate volume = connect(nodes.open(asked.volume(asked.location())), true);
        try {
            check.requireBlank(volume, volume.description());
            image.write(new NodeFiles(volume, volume.description(), null));
            volume.flush();
        } finally {
            graph.disconnect(volume);
        }
    }

    private void format(CreateOptions asked, JsonNode reference, Options options, BlankCheck check) throws IOException {
        if (asked.size() % SECTOR_BYTES != 0) {
            throw new QmpException("Image size must be a multiple of 512 bytes");
        }
        if (asked.backingFmt() != null && asked.backingFile() == null) {
            throw new QmpException("Backing format cannot be used without backing file");
        }
        Gate file = connect(reference);
        Gate data = null;
        try {
            UncommittedWrites.requireNone(file);
            names.exports().requireForeign(target(file), null);
            data = asked.dataFile() == null ? null : connect(asked.dataFile());
            Options all = data == null
                    ? options
                    : options.with("data_file", nodes.nodeNames().asDataFile(target(data)));
            String name = target(file).filename();
            if (asked.backingFile() != null) {
                NeededFiles needed = new NeededFiles();
                needed.addUnchecked(new ImageSpec(
                        ImageName.relativeTo(/* file= */ name, /* name= */ asked.backingFile()),
                        asked.backingFmt(),
                        false,
                        objects));
                needed.requireNoneIn(graph, target(file));
                if (data != null) {
                    needed.requireNoneIn(graph, target(data));
                }
            }
            NewImage image = NewImage.of(JobCommands.name(asked.driver()), all, new Unchecked(name, objects));
            for (Gate written : data == null ? List.of(file) : List.of(file, data)) {
                new TargetRules(names, nodes, objects).requireBlank(target(written), check);
                nodes.requireChangeable(target(written));
            }
            image.write(new NodeFiles(file, name, data));
            OverlayRecords.created(image, name, graph, file);
            file.flush();
        } finally {
            graph.disconnect(file);
            if (data != null) {
                graph.disconnect(data);
            }
        }
    }

    private Node target(Gate edge) {
        return Objects.requireNonNull(graph.target(edge));
    }

    private Gate connect(JsonNode reference) throws IOException {
        boolean described = reference.isObject();
        Node node = described
                ? nodes.open(JsonOptions.of(reference))
                : names.node(null, names.nodeNameOf(reference.asString("")));
        return connect(node, described);
    }

    /// @param described whether the node was opened for this job, and closes with the edge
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
