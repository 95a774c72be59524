package dev.lockstep.cli.cluster;

import dev.lockstep.block.text.TextFile;
import dev.lockstep.cli.common.ClusterOption;
import dev.lockstep.cli.common.OptionFile;
import dev.lockstep.cli.server.ProcessArguments;
import dev.lockstep.cluster.access.ClusterKey;
import dev.lockstep.cluster.access.JoinToken;
import dev.lockstep.cluster.access.KeyRing;
import dev.lockstep.cluster.setup.HostSetup;
import dev.lockstep.cluster.setup.Inviter;
import dev.lockstep.cluster.setup.ManagedEtcd;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.nio.file.Files;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.Callable;
import picocli.CommandLine.Command;
import picocli.CommandLine.Mixin;
import picocli.CommandLine.Option;
import picocli.CommandLine.Parameters;

/// `lockstep cluster join`.
@Command(
        name = "join",
        description = {
            "Add this host to a cluster.",
            "",
            "Run the command that `cluster init` or `cluster invite` has printed, as root. It fetches the cluster's key from HOST, and then sets this host up"
                    + " as `cluster init` does.",
            "",
            "On a host that was offline during `cluster rotate-key`, it installs the new key, and keeps the settings and the replicas."
        },
        footer = {
            "",
            "Example:",
            "  lockstep cluster join 10.0.0.11:10901 --key - --etcd-hosts 10.0.0.11,10.0.0.12,10.0.0.13"
        })
final class JoinCommand implements Callable<Integer> {
    /// Precedes the secret in an invitation. A shell takes that word for `-` and a redirection of standard input.
    /// Scripts pass it on as one argument, which is accepted too.
    static final String HERE_STRING = "-<<<";

    private static final int KEY_INPUT_BYTES_MAX = 4096;

    @Parameters(
            index = "0",
            paramLabel = "HOST",
            description = "The monitor of a running host of the cluster, as IP[:PORT].")
    private String other = "";

    @Option(
            names = {"--key", "--token"},
            required = true,
            paramLabel = "KEY",
            description =
                    "A token from `cluster invite` or the cluster's key, or - to read it from standard input, which keeps it out of the process list.")
    private String keyText = "";

    @Mixin
    private SetupOptions options = new SetupOptions();

    @Override
    public Integer call() throws IOException, InterruptedException {
        String secret = readSecret();
        Address.Tcp monitor = HostAddress.parse("HOST", other, SetupOptions.PORT_DEFAULT + 1);
        boolean isRepeat = Files.exists(ClusterOption.defaultFile());
        if (isRepeat) {
            options.fillFrom(ClusterOption.readDefault());
        }
        SetupOptions.Host host = options.host(monitor);
        Inviter inviter = new Inviter(monitor);
        ClusterKey key = JoinToken.resembles(secret)
                ? inviter.redeem(
                        JoinToken.parse(secret), isRepeat ? host.directory().resolve(KeyRing.FILE) : null)
                : ClusterKey.parse(secret);
        Inviter.Admission admission = inviter.admit(host, key);
        SetupRun setup = new SetupRun(
                host, new HostSetup(host, admission.mayFoundEtcd(), admission.isKnown(), admission.isRemoved()));
        ManagedEtcd managed = host.managed();
        if (isRepeat
                && admission.isKnown()
                && managed != null
                && host.findConflict(true).isEmpty()) {
            // All members may have changed their addresses, and they announce none to a removed host.
            OptionFile.replace(host.configFile(), Map.of(EtcdOptions.URL, List.of(managed.url())));
        }
        setup.run(key);
        setup.report(false, Optional.of(admission.inviter()));
        return 0;
    }

    private String readSecret() throws IOException {
        if (keyText.equals("-")) {
            return TextFile.decode("standard input", System.in.readNBytes(KEY_INPUT_BYTES_MAX))
                    .text();
        }
        ProcessArguments.hide(keyText);
        return keyText.replace(HERE_STRING, "");
    }
}
