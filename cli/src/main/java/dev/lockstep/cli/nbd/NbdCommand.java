package dev.lockstep.cli.nbd;

import static java.util.Objects.requireNonNull;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.Shutdown;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.cli.common.CalledAs;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cli.server.Detached;
import dev.lockstep.cli.server.EarlyEnd;
import dev.lockstep.cli.server.PidFile;
import dev.lockstep.cli.server.ServerProcess;
import dev.lockstep.control.ondemand.DiskSource;
import dev.lockstep.control.ondemand.HoldCommand;
import dev.lockstep.control.ondemand.ImageDirectory;
import dev.lockstep.control.ondemand.ImageOpener;
import dev.lockstep.control.ondemand.OnDemandExports;
import dev.lockstep.control.ondemand.OnDemandExports.Settings;
import dev.lockstep.image.ExportedSite;
import dev.lockstep.image.OpenImage;
import dev.lockstep.image.UserObjects;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.MetaContext;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteOptions;
import dev.lockstep.nbd.client.RemoteServer;
import dev.lockstep.nbd.server.NbdServer;
import dev.lockstep.nbd.server.ServerOptions;
import java.io.Closeable;
import java.io.Flushable;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import java.util.stream.Collectors;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Model.CommandSpec;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;
import picocli.CommandLine.Spec;

/// `lockstep nbd`.
@Command(
        name = "nbd",
        abbreviateSynopsis = true,
        description = {
            "Serve a disk image or a block device over NBD, with qemu-nbd's options.",
            "",
            "FILE is a path, a URI (nbd://HOST/EXPORT, nbd+unix:///EXPORT?socket=PATH, null-co://), "
                    + "a quorum of copies (quorum:2/3:A:B:C; see 'lockstep help quorum'), json:{...}, or a list of "
                    + "options with --image-opts. -L takes no FILE, and -d takes a device instead.",
            "",
            "When it is listening, the server prints 'ready: URI' on standard output, with one URI for "
                    + "each address. It prints nothing with --fork, --stdio or socket activation. It exits when the"
                    + " last client disconnects, unless -t is given. On SIGTERM, SIGINT or SIGHUP it completes the requests"
                    + " in flight, flushes, and exits with status 0.",
            "",
            "By default it listens on TCP port 10809, and admits only its own user and root on this host. To admit others, pass --allow-from, -b, or --tls-creds that verify the clients.",
            "",
            "A write is durable when a later flush has completed. With --cache=writethrough or directsync"
                    + " it is durable when it completes; with --cache=unsafe there is no guarantee. The image is "
                    + "locked with QEMU's file locks, which keep out other writers that honour them."
        },
        footer = {
            "",
            "Examples:",
            "  lockstep nbd disk.qcow2                            one client, on TCP port 10809",
            "  lockstep nbd -f raw -t -e 0 -k /tmp/d.sock d.raw   many clients, until it is stopped",
            "  lockstep nbd -f raw -r -t -e 0 -x data -b 127.0.0.1 -p 0 /dev/vdb",
            "  lockstep nbd -c /dev/nbd0 -P 2 disk.qcow2          partition 2 as a block device",
            "  lockstep nbd --directory images                    every image in a directory",
            "  lockstep nbd --keep-overlays clients base.raw      an overlay for each export name",
            "  lockstep nbd -L -k /tmp/d.sock                     list a server's exports",
            "  nbdinfo -- [ lockstep nbd -f raw d.raw ]           started by the client",
            "  lockstep nbd -f raw --degrade no-structured,no-zeroes d.raw    imitate an old server",
            "  lockstep nbd -f raw --fault write@1M+64k,nth=3,error=EIO d.raw",
            "  lockstep nbd -f raw -t -e 0 --fault any,p=0.01,seed=7,drop d.raw    drop connections",
            "",
            "To serve several disks with different options, see 'lockstep daemon --help'."
        })
public final class NbdCommand implements Callable<Integer> {
    /// As in qemu-nbd, the first sector is written as a whole, so that it can be checked for another format's
    /// signature.
    private static final int GUESSED_MINIMUM_BLOCK = 512;

    @Mixin
    private NbdListening listening = new NbdListening();

    @Option(
            names = {"-x", "--export-name"},
            paramLabel = "NAME",
            description = "The export name. Default: the empty string.")
    private @Nullable String name;

    @Option(
            names = {"-D", "--description"},
            paramLabel = "TEXT",
            description = "The export description, shown to clients that list the exports.")
    private @Nullable String description;

    @Option(
            names = {"-A", "--allocation-depth"},
            description = "Expose the qemu:allocation-depth context, which reports the layer of the backing chain that "
                    + "holds each range.")
    private boolean allocationDepth;

    @Option(
            names = "--minimum-block",
            paramLabel = "BYTES",
            description = "Advertise this minimum block size, a power of two up to 65536, and reject unaligned requests"
                    + " from clients that negotiated block sizes. Default: 1, or 512 if the format was probed as "
                    + "raw.")
    private int minimumBlock = 1;

    @Option(
            names = "--resize",
            description =
                    "Allow clients to resize the disk with the NBD resize extension. Use it only with a single client.")
    private boolean resize;

    @Mixin
    private NbdImage image = new NbdImage();

    @Mixin
    private final NbdOnDemand onDemand = new NbdOnDemand();

    @Mixin
    private ClientTesting clientTesting = new ClientTesting();

    @Mixin
    private final NbdMonitor monitor = new NbdMonitor();

    @Mixin
    private NbdSecurity security = new NbdSecurity();

    @Mixin
    private final NbdCaptive captive = new NbdCaptive();

    @Option(
            names = "--fork",
            description = "Run the server in the background, and exit when it is ready. With -v, the server keeps "
                    + "logging even if standard error is a pipe.")
    private boolean fork;

    @Option(
            names = "--pid-file",
            paramLabel = "FILE",
            description = "Write the server's process ID to FILE when it is listening.")
    private @Nullable Path pidFile;

    @Option(
            names = {"-L", "--list"},
            description = "List the exports of the server at -k, or at -b and -p, in qemu-nbd's format.")
    private boolean list;

    @Option(
            names = {"-c", "--connect"},
            paramLabel = "DEV",
            description = "Connect FILE to the kernel NBD device DEV, such as /dev/nbd0, and run in the background "
                    + "until it is disconnected. Requires nbd-client.")
    private @Nullable Path device;

    @Option(
            names = {"-d", "--disconnect"},
            description = "Disconnect the kernel NBD device that is given in place of FILE, unless it is in use.")
    private boolean detach;

    @Option(
            names = "--force",
            description = "With -d: disconnect a device that is mounted or in use. Its cached writes are lost.")
    private boolean force;

    @Option(
            names = {"-T", "--trace"},
            paramLabel = "PATTERN",
            description = "Ignored; accepted for compatibility with qemu-nbd. Use -v for more logging.")
    @SuppressWarnings("UnusedVariable")
    private List<String> trace = new ArrayList<>();

    @Parameters(paramLabel = "FILE", arity = "0..1", description = "The image.")
    private @Nullable String file;

    @Spec
    @SuppressWarnings("NullAway.Init")
    private CommandSpec spec;

    private @Nullable OnDemandExports onDemandExports;

    @Override
    public Integer call() throws IOException, InterruptedException {
        check();
        if (list) {
            EarlyEnd.over();
            return listExports();
        }
        if (detach) {
            EarlyEnd.over();
            KernelDevice.detach(Path.of(fileOr("-d needs the device, such as /dev/nbd0")), force);
            return 0;
        }
        if (onDemand.directory == null) {
            String _ = fileOr("FILE is missing: give the disk to serve");
        }
        if (onDemand.isGiven()) {
            listening.setPersistent();
        }
        image.isTemplate = onDemand.hasOverlays();
        image.check();
        listening.check();
        monitor.check();
        if (device != null) {
            KernelDevice.checkFree(device);
            listening.useSocket(KernelDevice.socket(device));
        }
        boolean background = fork || (device != null && !isVerbose());
        if (background && !Detached.isServer()) {
            EarlyEnd.over();
            return Detached.launch();
        }
        if (background) {
            Detached.begin();
        }
        UserObjects objects = security.objects();
        int clients = captive.hasCommand() || onDemand.isGiven() ? 0 : 1;
        ServerOptions options = onDemand.applyTo(
                clientTesting.applyTo(listening.options(clients).withTls(security.server(objects))));
        captive.followParent();
        return ServerProcess.run(spec.qualifiedName(), () -> start(objects, options, background));
    }

    private void check() {
        security.check(list);
        onDemand.check(spec.commandLine().getParseResult());
        if (list && file != null) {
            throw new UsageError("-L lists the exports of a running server: omit FILE");
        }
        if (list && (fork || listening.isStdio() || listening.isActivated())) {
            throw new UsageError(
                    "-L lists the exports of a running server: it cannot be used with --fork, --stdio or socket "
                            + "activation");
        }
        if (list && (isAboutExport() || image.isGiven() || device != null || detach)) {
            throw new UsageError("-L lists the exports of a running server: omit the disk and export options");
        }
        if (fork && (listening.isStdio() || listening.isActivated())) {
            throw new UsageError("--fork cannot be used with --stdio or socket activation: omit --fork");
        }
        if ((fork || device != null) && (captive.hasCommand() || captive.hasParent())) {
            throw new UsageError("--run and --exit-with-parent need a server in the foreground: omit --fork and -c");
        }
        if (captive.hasCommand() && (listening.isStdio() || listening.isActivated())) {
            throw new UsageError(
                    "--run cannot be used with --stdio or socket activation, because the command needs the "
                            + "server's address");
        }
        if (device != null && listening.isStdio()) {
            throw new UsageError("-c and --stdio cannot be used together");
        }
    }

    private boolean isAboutExport() {
        return name != null || description != null || allocationDepth;
    }

    private String fileOr(String complaint) {
        if (file == null) {
            throw new UsageError(complaint);
        }
        return file;
    }

    private boolean isVerbose() {
        return spec.commandLine().getParseResult().hasMatchedOption("--verbose");
    }

    private int listExports() throws IOException {
        Address address = listening.client("localhost");
        RemoteOptions options = RemoteOptions.of(new NbdUri(address, "")).withTls(security.client());
        try (RemoteServer server = RemoteServer.connect(options)) {
            ExportListing.print(server, System.out);
        }
        return 0;
    }

    private ServerProcess.Server start(UserObjects objects, ServerOptions options, boolean background)
            throws IOException, InterruptedException {
        OpenImage opened = onDemand.directory == null ? image.open(requireNonNull(file), objects, monitor) : null;
        NbdServer server = null;
        KernelDevice attached = null;
        boolean done = false;
        try {
            monitor.scheduleScrubs(opened);
            Export export = null;
            Exports exports;
            if (opened == null) {
                ImageOpener opener = image.opener(monitor.graph(objects), monitor.daemon(), objects);
                Path directory = requireNonNull(onDemand.directory);
                exports = serve(new ImageDirectory(directory, image.commonOptions(file), opener), opener, options);
            } else {
                monitor.adopt(opened);
                export = export(opened);
                ImageOpener opener = image.opener(opened.graph(), monitor.daemon(), objects);
                boolean isTransient = !listening.isPersistent() || captive.hasCommand();
                exports = onDemand.hasOverlays()
                        ? serve(onDemand.overlays(opened, export, opener), opener, options)
                        : Exports.withSites(it -> ExportedSite.behind(opened.graph(), it.root(), isTransient), export);
            }
            server = NbdServer.start(exports, options);
            clientTesting.inject(server);
            if (captive.hasCommand() && !listening.isNamed()) {
                listening.useSocket(captive.socket());
            }
            List<NbdUri> uris = listening.listen(server, exportName(), options.tls() != null);
            monitor.listen(export);
            if (device != null) {
                attached = KernelDevice.attach(device, listening.unixSocket(), exportName());
            }
            PidFile pid = pidFile == null ? null : PidFile.write(pidFile);
            if (captive.hasCommand()) {
                captive.start(uris.getFirst());
            }
            done = true;
            NbdServer running = server;
            KernelDevice kernel = attached;
            return new ServerProcess.Server(
                    readyLine(uris, background),
                    captive.hasCommand() ? captive : () -> awaitEnd(running, background),
                    () -> Shutdown.run(
                            "the server",
                            () -> monitor.prepareStop(prepareStop(opened)),
                            () -> close(kernel, running, opened, pid)));
        } finally {
            if (!done) {
                close(attached, server, opened, null);
            }
        }
    }

    private String exportName() {
        return name == null ? "" : name;
    }

    private Exports serve(DiskSource source, ImageOpener opener, ServerOptions options) {
        // A client receives its error before the handshake's own limit disconnects it.
        Duration timeout = options.handshakeDeadline().dividedBy(5).multipliedBy(4);
        try {
            var settings = new Settings(description == null ? "" : description, minimumBlock, allocationDepth, timeout);
            OnDemandExports exports = new OnDemandExports(source, opener, settings);
            onDemandExports = exports;
            monitor.register(HoldCommand.of(() -> exports, onDemand.hasOverlays() ? NbdMonitor.EXPORT : ""));
            return exports;
        } catch (IllegalArgumentException e) {
            throw new UsageError(String.valueOf(e.getMessage()));
        }
    }

    private Map<String, Flushable> prepareStop(@Nullable OpenImage opened) {
        return onDemandExports == null ? requireNonNull(opened).prepareStop() : onDemandExports.prepareStop();
    }

    private Export export(OpenImage opened) throws BlockException {
        Gate root = opened.connect(image.readOnly());
        try {
            Export export = new Export(exportName(), description == null ? "" : description, root)
                    .withMinimumBlockSize(
                            opened.isGuessedRaw() ? Math.max(GUESSED_MINIMUM_BLOCK, minimumBlock) : minimumBlock);
            long tail = root.size() % export.minimumBlockSize();
            if (tail != 0) {
                System.err.printf(
                        "warning: the minimum block size of %d bytes hides the last %d bytes of the disk%n",
                        export.minimumBlockSize(), tail);
            }
            if (resize) {
                export = export.withResizing();
            }
            for (MetaContext context : image.contexts(opened)) {
                export = export.withContext(context);
            }
            return allocationDepth ? export.withContext(MetaContext.allocationDepth(root)) : export;
        } catch (IllegalArgumentException e) {
            throw new UsageError(String.valueOf(e.getMessage()));
        }
    }

    /// Returns the URIs of the ready line, or an empty string if none is printed.
    private String readyLine(List<NbdUri> uris, boolean background) {
        return background || (CalledAs.PROCESS.announces() && !captive.hasCommand())
                ? uris.stream().map(NbdUri::format).collect(Collectors.joining(" "))
                : "";
    }

    private void awaitEnd(NbdServer server, boolean background) throws IOException, InterruptedException {
        if (background) {
            Detached.ready(isVerbose());
        }
        monitor.awaitEnd(() -> listening.awaitEnd(server, image.reconnectTime()));
    }

    private void close(
            @Nullable KernelDevice attached,
            @Nullable NbdServer server,
            @Nullable OpenImage opened,
            @Nullable PidFile pid)
            throws IOException {
        monitor.cancelJobs();
        try (pid;
                monitor;
                server;
                // Scripts open the image right after they signal the server, so its locks go early.
                opened;
                Closeable _ = onDemandExports;
                Closeable _ = listening.keepSocketFile();
                Closeable _ = server == null ? null : server::finishConnections;
                attached;
                captive) {
            // The resources opened so far, closed in reverse order.
        }
    }
}
