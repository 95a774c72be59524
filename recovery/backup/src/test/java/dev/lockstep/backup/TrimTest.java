package dev.lockstep.backup;

import static org.junit.jupiter.api.Assertions.assertEquals;

import dev.lockstep.block.Extent;
import dev.lockstep.block.SoakSource;
import dev.lockstep.block.encryption.EncryptionKey;
import java.io.IOException;
import java.nio.file.Files;
import java.util.List;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.ValueSource;

/// Trims the images below two kept backups, on a disk that ends within a cluster.
class TrimTest extends RepositoryFixture {
    private static final int DISK_BYTES = 24 * CLUSTER + 1536;

    @Override
    Location location() throws IOException {
        return Location.parse(tempDir.resolve("repository").toString(), null);
    }

    @ParameterizedTest
    @ValueSource(strings = "plain")
    @SoakSource({"compressed", "encrypted"})
    void kept_backups_and_an_earlier_reader_are_unaffected(String kind) throws Exception {
        compress = kind.equals("compressed");
        key = kind.equals("encrypted")
                ? new EncryptionKey(Files.writeString(tempDir.resolve("key"), "0123456789abcdef".repeat(4)))
                : null;
        byte[] disk = contents(DISK_BYTES);
        backUp("s", disk, null);
        for (int run = 0; run < 5; run++) {
            int start = (run * 3 + random.nextInt(2)) * CLUSTER;
            byte[] data = new byte[8 * CLUSTER];
            random.nextBytes(data);
            System.arraycopy(data, 0, disk, start, data.length);
            // No later increment overwrites these zeroes, which hide the data of the full backup.
            change(disk, start, CLUSTER, 0);
            Extent changed = Extent.of(start, data.length, Extent.Kind.DATA);
            if (run % 3 == 0) {
                backUp("s", disk, "s", changed, change(disk, DISK_BYTES - 512, 512, run));
            } else {
                backUp("s", disk, "s", changed);
            }
        }
        try (Repository reader = open(Repository.Access.READ);
                Repository repository = open(Repository.Access.PRUNE)) {
            repository.retain(repository.manifest().only(it -> it.id() % 3 == 0).backups());
            assertEquals(4, find(repository).size());
            for (Trim trim : find(repository)) {
                trim.run(repository);
                assertEquals(List.of(3, 6), assertRestorable(location()));
            }
            assertEquals(List.of(1, 2, 3, 4, 5, 6), assertRestorable(reader));
        }
        try (Repository repository = open(Repository.Access.PRUNE)) {
            repository.cleanUp();
            assertEquals(List.of(), find(repository));
        }
        assertClean();
        prune(1);
        assertEquals(List.of(6), assertRestorable(location()));
    }

    private static List<Trim> find(Repository repository) throws InterruptedException {
        List<Manifest.Disk> kept = repository.manifest().allDisks().toList();
        return Trim.find(
                repository,
                kept,
                file -> kept.stream().noneMatch(it -> it.file().equals(file)));
    }
}
