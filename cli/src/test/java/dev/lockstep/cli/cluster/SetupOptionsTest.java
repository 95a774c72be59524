package dev.lockstep.cli.cluster;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertTrue;

import dev.lockstep.cli.common.ServerConfig;
import dev.lockstep.cluster.access.KeyFiles;
import dev.lockstep.cluster.etcd.EtcdMember;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;
import picocli.CommandLine;

/// Tests the options of a `cluster init` that is repeated on a host.
final class SetupOptionsTest {
    private static final String ETCD = "etcd://127.0.0.12:2379,127.0.0.11:2379";

    @TempDir
    Path directory;

    @Test
    void the_founding_addresses_give_way_to_those_of_a_renumbered_host() throws IOException {
        Path certificates = Files.createDirectory(directory.resolve(EtcdMember.DIRECTORY));
        ServerConfig file = configure("etcd-certificates = " + certificates);
        String founders = "--etcd-hosts=127.0.0.1,127.0.0.2,127.0.0.3";
        // Without a renumbering, other addresses are a conflict that the set-up reports.
        assertFalse(parse(founders).followAddressChange(file));

        Files.createFile(certificates.resolve(KeyFiles.SOURCES));
        for (SetupOptions options : List.of(parse(founders), parse(founders, "--address=127.0.0.1"))) {
            assertTrue(options.followAddressChange(file));
            assertConfigured(options);
        }
    }

    @Test
    void with_an_existing_etcd_the_host_keeps_its_present_address() throws IOException {
        String etcd = "--etcd=" + ETCD;
        for (SetupOptions options : List.of(parse(etcd), parse(etcd, "--address=203.0.113.77"))) {
            boolean _ = options.followAddressChange(configure(""));
            assertConfigured(options);
        }
    }

    private ServerConfig configure(String line) throws IOException {
        String text = "listen = 127.0.0.11:10900\netcd = %s\n%s".formatted(ETCD, line);
        return ServerConfig.read(Files.writeString(directory.resolve("cluster.host"), text));
    }

    private static SetupOptions parse(String... arguments) {
        return CommandLine.populateCommand(new SetupOptions(), arguments);
    }

    private static void assertConfigured(SetupOptions options) throws IOException {
        SetupOptions.Host host = options.host(null);
        assertEquals("127.0.0.11:10900", host.options().get("--listen"));
        assertEquals(ETCD, host.options().get(EtcdOptions.URL));
    }
}
