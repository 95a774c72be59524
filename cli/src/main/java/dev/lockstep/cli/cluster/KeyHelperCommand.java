package dev.lockstep.cli.cluster;

import dev.lockstep.cli.common.ClusterOption;
import dev.lockstep.cli.common.Failure;
import dev.lockstep.cli.common.ServerConfig;
import dev.lockstep.cluster.access.KeyFiles;
import dev.lockstep.cluster.setup.KeyHelper;
import dev.lockstep.cluster.setup.SystemServices;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.nio.file.Path;
import java.util.concurrent.Callable;
import picocli.CommandLine.Command;

/// Runs the [KeyHelper] for this host. Standard input and output are the service's connection.
@Command(
        name = "key-helper",
        hidden = true,
        description = "Serve one request of lockstep-keys.socket, which runs this command as root.",
        footer = {"", "Example:", "  lockstep cluster key-helper"})
final class KeyHelperCommand implements Callable<Integer> {
    @Override
    public Integer call() throws InterruptedException {
        try {
            KeyHelper.serve(System.in, keyFiles(ClusterOption.readDefault()));
            System.out.println(KeyHelper.OK);
        } catch (IOException e) {
            System.out.println(Failure.sentence(e));
        }
        return 0;
    }

    private static KeyFiles keyFiles(ServerConfig file) throws IOException {
        String certificates = file.get(EtcdOptions.CERTIFICATES);
        return SystemServices.keyFiles(
                Path.of(file.require("--tls-psk")),
                certificates == null ? null : Path.of(certificates),
                Address.parse(file.require("--monitor")) instanceof Address.Tcp tcp ? tcp.host() : "");
    }
}
