package dev.lockstep.it.nbd;

import static java.util.Objects.requireNonNull;
import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertNull;

import dev.lockstep.block.file.FileVersion;
import dev.lockstep.block.file.ImageSite;
import dev.lockstep.it.Lockstep;
import dev.lockstep.it.Tool;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.io.TempDir;

/// Which exports of `lockstep nbd` keep a quorum's state beside their image.
class ImageSiteIT {
    @TempDir
    @SuppressWarnings("NullAway.Init")
    Path directory;

    @Test
    void a_probed_raw_file_has_a_site() throws IOException {
        Path image = Files.write(directory.resolve("disk.img"), new byte[1 << 20]);
        try (Lockstep server = serve(List.of("--cache=writethrough"), image);
                RemoteDevice client = connect(server)) {
            ImageSite site = requireNonNull(client.site());
            assertEquals(FileVersion.of(image), site.inspect(true).version());
            site.openState(4096).close();
            assertEquals(4096, Files.size(directory.resolve("disk.img.quorum")));
        }
    }

    @Test
    void snapshots_and_windows_have_none() throws IOException {
        Path image = directory.resolve("disk.qcow2");
        Tool.succeed("img", "create", "-f", "qcow2", image.toString(), "1M");
        Tool.succeed("img", "snapshot", "-c", "before", image.toString());
        for (String option : List.of("--snapshot", "--load-snapshot=before", "--offset=4096")) {
            try (Lockstep server = serve(List.of("-f", "qcow2", option), image);
                    RemoteDevice client = connect(server)) {
                assertNull(client.site(), option);
            }
        }
    }

    private Lockstep serve(List<String> options, Path image) {
        return Lockstep.start(
                Stream.concat(Stream.of("nbd", "-t", "-k", directory + "/nbd.sock", image.toString()), options.stream())
                        .toArray(String[]::new));
    }

    private static RemoteDevice connect(Lockstep server) throws IOException {
        return RemoteDevice.open(RemoteOptions.of(NbdUri.parse(server.uri())));
    }
}
