package dev.lockstep.cli.quorum;

import dev.lockstep.block.encryption.EncryptionKey;
import dev.lockstep.block.file.FileErrors;
import dev.lockstep.block.open.Formats;
import dev.lockstep.block.quorum.QuorumDevice;
import dev.lockstep.cli.common.Converters.Bytes;
import dev.lockstep.cli.common.KeyFileOption;
import dev.lockstep.cli.common.ScrubOptions;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cli.quorum.host.Child;
import dev.lockstep.cli.quorum.host.Layout;
import dev.lockstep.cli.server.ServiceFiles;
import dev.lockstep.colo.protocol.KeyTag;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.LinkOption;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Objects;
import java.util.concurrent.Callable;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;

/// `lockstep quorum create`.
@Command(
        name = "create",
        description = {
            "Create a named quorum: its missing images, configuration, key and service.",
            "",
            "One child may have data, which the quorum keeps. The others must be blank, missing or copies of it. The"
                    + " command starts nothing, prints the remaining steps, and changes nothing if it fails.",
            "",
            "In /etc/lockstep it needs root, and gives the images to the service's user."
        },
        footer = {
            "",
            "Examples:",
            "  lockstep quorum create data /mnt/a/data.raw /mnt/b/data.raw --size 100G",
            "  lockstep quorum create vm1 alpha:/srv/vm1.raw bravo:/srv/vm1.raw charlie:/srv/vm1.raw"
        })
final class CreateCommand implements Callable<Integer> {
    @Parameters(index = "0", paramLabel = "NAME", description = "The quorum's name: " + ServiceFiles.NAME_HELP + ".")
    private String name = "";

    @Parameters(
            index = "1..*",
            arity = "2..*",
            paramLabel = "CHILD",
            description = "A file or a block device, as PATH or HOST:PATH; or the NBD URI of another server's export.")
    private List<String> operands = List.of();

    @Option(
            names = "--size",
            paramLabel = "SIZE",
            description = "The size of the disk, such as 20G. Default: that of the children that exist on this host.")
    private @Nullable Bytes size;

    @Option(
            names = "--threshold",
            paramLabel = "COUNT",
            description = "How many children must complete a write. Default: 1 of two, and otherwise a majority.")
    private @Nullable Integer threshold;

    @Option(
            names = {"-f", "--format"},
            paramLabel = "FMT",
            description = "The format of the images. Default: that of the child with data, or else raw.")
    private @Nullable String format;

    @Option(
            names = "--port",
            paramLabel = "PORT",
            description = "The first of three ports: data, monitor, and the local status page. Default: the first three"
                    + " from " + ServiceFiles.FIRST_PORT + " on that no pair or quorum in DIR uses.")
    private @Nullable Integer port;

    @Option(names = "--node", paramLabel = "HOST", description = HostSetup.NODE_HELP)
    private @Nullable String node;

    @Option(
            names = "--dir",
            paramLabel = "DIR",
            description = "The configuration directory. " + ServiceFiles.DIRECTORY_HELP)
    private @Nullable Path directory;

    @Mixin
    private KeyFileOption keyFile = new KeyFileOption();

    @Mixin
    private ScrubOptions scrub = new ScrubOptions();

    @Override
    public Integer call() throws IOException, InterruptedException {
        ServiceFiles files = ServiceFiles.in(directory, name);
        files.check("the name", port);
        String host = findSelf();
        List<Child> children = parseChildren(host);
        int votes = threshold != null ? threshold : children.size() == 2 ? 1 : children.size() / 2 + 1;
        check(children, votes);
        List<String> options = new ArrayList<>();
        scrub.given().forEach((key, value) -> options.add(ServiceFiles.line(key, value)));
        files.requireUnused("quorum");
        try (HostSetup setup = new HostSetup(files)) {
            Path given = keyFile.file();
            if (given != null && Files.notExists(given, LinkOption.NOFOLLOW_LINKS)) {
                setup.onFailure(() -> Files.deleteIfExists(given));
            }
            EncryptionKey key = keyFile.readOrCreate(HostSetup.imagesOn(host, children));
            FirstImages images = new FirstImages(
                    children,
                    host,
                    keyFile.formatOf(children.getFirst().location(), format),
                    size == null ? null : size.count(),
                    key);
            try {
                images.prepare(setup);
            } catch (IOException e) {
                throw new IOException("cannot create the quorum '%s': %s".formatted(name, FileErrors.describe(e)), e);
            }
            Layout layout = Layout.first(
                    host, images.format(), votes, children, KeyTag.of(key).id());
            int first = port == null ? files.freePorts() : port;
            Invitation quorum = new Invitation(name, first, files.newKey(), images.childBytes(), options, layout, key);
            setup.install(quorum, host, given);
            List<String> others =
                    layout.hosts().stream().filter(it -> !it.equals(host)).toList();
            if (!others.isEmpty()) {
                quorum.write(files);
            }
            setup.keep();
            System.out.printf(
                    "Created the quorum %s%s, with the threshold %d of %d. Start it:%n  %s%n",
                    name,
                    images.source().map(it -> " from the data in " + it).orElse(""),
                    votes,
                    children.size(),
                    HostSetup.startCommand(files));
            if (!others.isEmpty()) {
                System.out.println(quorum.steps(files, others));
            }
            System.out.printf("Clients connect to nbd+unix:///%s?socket=%s%n", name, files.socket(".sock"));
        }
        return 0;
    }

    private List<Child> parseChildren(String host) {
        return UsageError.checked(
                () -> operands.stream().map(it -> Child.parse(it, host)).toList());
    }

    /// A plain path makes this host one of the quorum, under its host name unless another child names it.
    private String findSelf() throws IOException {
        String unnamed = "/";
        List<String> hosts = parseChildren(unnamed).stream()
                .map(Child::host)
                .filter(it -> !it.isEmpty())
                .distinct()
                .toList();
        List<String> named = hosts.stream().filter(it -> !it.equals(unnamed)).toList();
        String found = HostSetup.findSelf(named, node).orElse(null);
        if (found == null && !named.isEmpty() && named.equals(hosts)) {
            throw new UsageError(
                    "this host has none of the children: run the command on one of %s, or pass its name with --node"
                            .formatted(String.join(", ", named)));
        }
        String self = found != null ? found : Objects.requireNonNullElse(node, HostSetup.hostName());
        return UsageError.checked(() -> Child.parse(self + ":/", "")).host();
    }

    private void check(List<Child> children, int votes) {
        if (children.stream().distinct().count() < children.size()) {
            throw new UsageError("a child is given twice: name different images");
        } else if (children.size() > QuorumDevice.CHILDREN_MAX) {
            throw new UsageError("a quorum has at most %d children".formatted(QuorumDevice.CHILDREN_MAX));
        } else if (votes < 1 || votes > children.size()) {
            throw new UsageError("--threshold must be between 1 and %d".formatted(children.size()));
        } else if (format != null && !format.equals("raw") && !Formats.isFormat(format)) {
            throw new UsageError("unknown format '%s'".formatted(format));
        } else if (size != null && size.count() <= 0) {
            throw new UsageError("--size must be positive");
        }
    }
}
