package dev.lockstep.cli.quorum;

import dev.lockstep.block.quorum.QuorumSettings;
import dev.lockstep.cli.common.KeyFileOption;
import dev.lockstep.cli.common.Log;
import dev.lockstep.cli.common.ScrubOptions;
import dev.lockstep.cli.common.UsageError;
import dev.lockstep.cli.quorum.host.HostMonitor;
import dev.lockstep.cli.quorum.host.HostOptions;
import dev.lockstep.cli.server.MetricsOption;
import dev.lockstep.cli.server.ServerProcess;
import dev.lockstep.cli.server.ServiceFiles;
import dev.lockstep.cli.server.SocketAccess;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.Callable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;

/// `lockstep quorum serve`.
@Command(
        name = "serve",
        description = {
            "Run this host of a named quorum, with the options that `create` or `join` has written.",
            "",
            "One host is the server, which opens the quorum. The others export their images to it, and forward their"
                    + " clients' requests. The hosts may start in any order. If the quorum cannot be opened, the command"
                    + " keeps trying, and `lockstep quorum status` shows why.",
            "",
            "It prints 'ready: URI' on standard output. SIGTERM, SIGINT and the monitor's quit stop it cleanly."
        },
        footer = {
            "",
            "Example, which is what --config vm1.quorum stands for:",
            "  lockstep quorum serve --name vm1 --node alpha --state vm1.layout --export unix:vm1.sock \\",
            "      --monitor unix:vm1.qmp --listen 192.0.2.1:10820 --tls-psk vm1.psk --tls-username vm1"
        })
@SuppressWarnings("NullAway.Init")
final class ServeCommand implements Callable<Integer> {
    @Option(
            names = "--name",
            required = true,
            paramLabel = "NAME",
            description = "The name of the quorum and of its export.")
    private String name;

    @Option(names = "--node", required = true, paramLabel = "HOST", description = "This host's name in the quorum.")
    private String node;

    @Option(
            names = "--state",
            required = true,
            paramLabel = "FILE",
            description = "The layout: the file in which this host records the children and the server.")
    private Path state;

    @Option(
            names = "--export",
            required = true,
            paramLabel = "ADDRESS",
            description = "Where this host's clients connect: unix:PATH, or HOST:PORT with the key.")
    private Address export;

    @Option(
            names = "--monitor",
            required = true,
            paramLabel = "ADDRESS",
            description = "Where the QMP monitor listens for this host's commands.")
    private Address monitor;

    @Option(
            names = "--listen",
            required = true,
            paramLabel = "HOST:PORT",
            description = "Where the other hosts connect, if there are any. They reach the monitor on the next port."
                    + " All hosts have the same ports.")
    private Address listen;

    @Option(
            names = "--tls-psk",
            required = true,
            paramLabel = "FILE",
            description = "The pre-shared key that protects all TCP addresses, as a line of USERNAME:HEXKEY.")
    private Path keys;

    @Option(
            names = "--tls-username",
            required = true,
            paramLabel = "NAME",
            description = "The user name whose key in --tls-psk is used to connect.")
    private String username;

    @Option(
            names = "--io-timeout",
            paramLabel = "SECONDS",
            description = "The time after which the quorum continues without a child that hangs. Default: 10.")
    private int ioTimeoutSeconds = (int) QuorumSettings.IO_TIMEOUT_DEFAULT.toSeconds();

    @Mixin
    private KeyFileOption keyFile = new KeyFileOption();

    @Mixin
    private ScrubOptions scrub = new ScrubOptions();

    @Mixin
    private MetricsOption metrics = new MetricsOption();

    @Mixin
    private SocketAccess socketAccess = new SocketAccess();

    @Override
    public Integer call() throws IOException, InterruptedException {
        if (!(listen instanceof Address.Tcp port)) {
            throw new UsageError("--listen needs HOST:PORT");
        } else if (ioTimeoutSeconds < 1) {
            throw new UsageError("--io-timeout must be at least 1");
        }
        ServiceFiles.in(null, name).check("--name", port.port());
        socketAccess.check(export instanceof Address.Unix);
        HostOptions options = new HostOptions(
                name,
                node,
                state,
                export.absolute(),
                monitor.absolute(),
                port,
                keys.toAbsolutePath(),
                username,
                Duration.ofSeconds(ioTimeoutSeconds),
                scrub.settings(),
                keyFile.read(List.of()));
        SocketAccess.restrictUmask();
        Log.neverBlock();
        return ServerProcess.run("lockstep quorum serve", () -> {
            HostMonitor host = HostMonitor.start(options);
            socketAccess.applyTo(List.of(export), host::close);
            metrics.serve(host::execute, host::close);
            return new ServerProcess.Server(host.uri().format(), host::awaitQuit, () -> {
                metrics.stopServing();
                host.close();
            });
        });
    }
}
