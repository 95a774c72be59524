package dev.lockstep.cli.cluster;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.cluster.access.ClusterKey;
import dev.lockstep.cluster.access.KeyFiles;
import dev.lockstep.cluster.access.KeyRing;
import dev.lockstep.cluster.access.SetupFiles;
import dev.lockstep.nbd.Address;
import java.io.IOException;
import java.nio.file.Path;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

final class ServeCommandTest {
    @Test
    void a_host_tries_its_own_member_of_etcd_first(@TempDir Path directory) throws IOException {
        Path key = directory.resolve(KeyRing.FILE);
        new KeyFiles(key, null, "127.0.0.3", null, null)
                .write(new SetupFiles(), new KeyRing(ClusterKey.generate(), null));
        List<String> options = List.of(
                "--name=charlie",
                "--pool=" + directory,
                "--export=unix:" + directory.resolve("export"),
                "--listen=127.0.0.3:7001",
                "--monitor=127.0.0.3:7002",
                "--tls-psk=" + key,
                "--etcd=etcd://127.0.0.1:7000,127.0.0.2:7000,127.0.0.3:7000");
        assertEquals(
                Stream.of(3, 1, 2)
                        .map(it -> Address.parse("127.0.0." + it + ":7000"))
                        .toList(),
                ServeCommand.parse(options).etcd().members());
    }
}
