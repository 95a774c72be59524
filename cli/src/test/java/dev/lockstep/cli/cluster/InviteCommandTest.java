package dev.lockstep.cli.cluster;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.cli.common.OptionFile;
import dev.lockstep.cli.common.ServerConfig;
import dev.lockstep.cluster.access.ClusterKey;
import dev.lockstep.cluster.access.KeyFiles;
import dev.lockstep.cluster.access.KeyRing;
import dev.lockstep.cluster.access.SetupFiles;
import dev.lockstep.cluster.catalog.Catalog;
import dev.lockstep.cluster.etcd.EtcdMember;
import dev.lockstep.cluster.host.ClusterSetup;
import dev.lockstep.cluster.pool.DirectoryPool;
import dev.lockstep.cluster.setup.ManagedEtcd;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

final class InviteCommandTest {
    @Test
    void an_invitation_has_the_addresses_to_which_other_hosts_have_moved(@TempDir Path directory) throws Exception {
        Path key = directory.resolve(KeyRing.FILE);
        Path certificates = directory.resolve(EtcdMember.DIRECTORY);
        new KeyFiles(key, certificates, "127.0.0.1", null, null)
                .write(new SetupFiles(), new KeyRing(ClusterKey.generate(), null));
        Path pool = Files.createDirectory(directory.resolve("pool"));
        String text = """
                name = alpha
                pool = %s
                export = unix:%s
                listen = 127.0.0.1:7001
                monitor = 127.0.0.1:7002
                tls-psk = %s
                etcd = etcd://127.0.0.1:2379,127.0.0.2:2379
                etcd-certificates = %s
                """.formatted(pool, directory.resolve("export"), key, certificates);
        Path file = Files.writeString(directory.resolve("cluster.host"), text);
        ClusterSetup.prepare(ServeCommand.parse(List.of(OptionFile.OPTION, file.toString())));
        assertEquals(Optional.empty(), savedHosts(file));

        new DirectoryPool(pool, "alpha")
                .saveCatalog(Catalog.of(Map.of(
                        "head", "7 a",
                        "settings", "{\"id\":\"a\",\"replaceAfterSeconds\":600,\"rebuildsPerHost\":2}",
                        "etcd", "etcd://127.0.0.1:2379,127.0.0.12:2379")));
        assertEquals(Optional.of("127.0.0.1,127.0.0.12"), savedHosts(file));

        // This host's own change has not reached the catalog yet.
        Files.writeString(
                file,
                text.replace("127.0.0.1:", "127.0.0.11:").replace("127.0.0.2:", "127.0.0.12:")
                        + "former-address = 127.0.0.1:7001\n");
        assertEquals(Optional.of("127.0.0.11,127.0.0.12"), savedHosts(file));
    }

    private static Optional<String> savedHosts(Path file) throws IOException, InterruptedException {
        return InviteCommand.savedMembers(ServerConfig.read(file)).map(ManagedEtcd::hosts);
    }
}
