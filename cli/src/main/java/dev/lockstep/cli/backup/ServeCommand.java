package dev.lockstep.cli.backup;

import dev.lockstep.backup.LostRanges;
import dev.lockstep.backup.Manifest;
import dev.lockstep.backup.Repository;
import dev.lockstep.backup.Verifier;
import dev.lockstep.block.Closer;
import dev.lockstep.block.Shutdown;
import dev.lockstep.cli.common.PairTlsOptions;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cli.server.PrivateSocket;
import dev.lockstep.cli.server.Reachable;
import dev.lockstep.cli.server.ServerProcess;
import dev.lockstep.colo.PairTls;
import dev.lockstep.nbd.Address;
import dev.lockstep.nbd.Export;
import dev.lockstep.nbd.Exports;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.server.NbdServer;
import java.io.IOException;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CountDownLatch;
import org.jspecify.annotations.Nullable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;

/// `lockstep backup serve`.
@Command(
        name = "serve",
        footer = {"", "Example:", "  lockstep backup serve --repo /backups/vm1 --at 2026-03-01 --listen unix:old.sock"},
        description = {
            "Export a backup read-only over NBD, to recover single files without a restore.",
            "",
            "Each disk is an export with the disk's name, and the first is also the default export. The server runs until it receives a signal."
        })
final class ServeCommand extends RepositoryCommand.WithKey {
    @Option(names = "--at", paramLabel = "ID|TIME", description = BackupList.AT_HELP)
    private @Nullable String at;

    @Option(names = "--disk", paramLabel = "NAME", description = "Export only this disk. Default: all disks.")
    private @Nullable String name;

    @Option(
            names = "--listen",
            paramLabel = "ADDRESS",
            description = "unix:PATH or HOST:PORT. Default: a Unix socket that only this user can reach.")
    private @Nullable Address listen;

    @Option(names = "--no-verify", description = "Start without reading the images to compare their checksums.")
    private boolean noVerify;

    @Mixin
    private OriginOption origin = new OriginOption();

    @Mixin
    private PairTlsOptions tlsOptions = new PairTlsOptions();

    @Option(names = "--insecure", description = "Allow a --listen address that other hosts can reach, without TLS.")
    private boolean insecure;

    /// Runs without an `Interruption`, because [ServerProcess] handles the signals.
    @Override
    public Integer call() throws IOException, InterruptedException {
        execute();
        return 0;
    }

    @Override
    void execute() throws IOException, InterruptedException {
        PairTls tls = tlsOptions.tls();
        if (tls.isOn() && !(listen instanceof Address.Tcp)) {
            throw new UsageError("TLS applies only to TCP; pass --listen HOST:PORT");
        }
        if (listen != null && !listen.isLoopback() && !tls.isOn() && !insecure) {
            throw new UsageError(
                    "--listen %s can be reached from other hosts; configure TLS, or pass --insecure".formatted(listen));
        }
        int _ = ServerProcess.run("lockstep backup serve", () -> {
            Closer resources = new Closer();
            try {
                return new ServerProcess.Server(
                        start(tls, resources).format(),
                        new CountDownLatch(1)::await,
                        () -> Shutdown.run("the server", Map::of, resources::close));
            } catch (IOException | InterruptedException | RuntimeException e) {
                try (resources) {
                    throw e;
                }
            }
        });
    }

    /// Starts the server, and returns the URI of its first export.
    private NbdUri start(PairTls tls, Closer resources) throws IOException, InterruptedException {
        // This command makes no connections, so it needs no client key.
        if (tls.server() != null) {
            tls.server().check();
        }
        List<Export> exports = openExports(resources);
        Address address = listen != null
                ? listen
                : new Address.Unix(resources.add(PrivateSocket.create()).path());
        Exports named = Exports.of(exports.toArray(Export[]::new));
        String first = exports.getFirst().name();
        NbdServer server = resources.add(NbdServer.start(
                new Exports() {
                    @Override
                    public Answer resolve(String export) {
                        return named.resolve(export.isEmpty() ? first : export);
                    }

                    @Override
                    public List<Export> list() {
                        return exports;
                    }
                },
                tls.serverOptions(address)));
        return new NbdUri(Reachable.from(server.listen(address)), first, tls.uri(address));
    }

    /// Opens the disks, and then releases the repository: a prune does not affect the images that are open.
    private List<Export> openExports(Closer resources) throws IOException, InterruptedException {
        BackupList.Match match = find(at, name, origin);
        try (Repository repository = Repository.open(match.repository(), Repository.Access.READ, key())) {
            Manifest.Backup backup = match.in(repository);
            Verifier verifier = new Verifier(repository, noVerify ? Verifier.Depth.LENGTH : Verifier.Depth.CHECKSUM);
            List<Export> exports = new ArrayList<>();
            for (Manifest.Disk disk : name == null ? backup.disks() : List.of(BackupList.disk(backup, name))) {
                verifier.require(disk.file(), "serve " + disk.name());
                if (!disk.lost().isEmpty()) {
                    System.err.println("warning: " + repository.manifest().loss(disk));
                }
                exports.add(new Export(
                        disk.name(),
                        "backup %s of %s".formatted(backup.id(), backup.localTime()),
                        LostRanges.unreadable(repository.openDisk(disk, resources), disk)));
            }
            return exports;
        }
    }
}
