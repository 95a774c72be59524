package dev.lockstep.backup;

import dev.lockstep.block.BlockDevice;
import dev.lockstep.block.NeedsPeers;
import dev.lockstep.block.SoakOnly;
import dev.lockstep.block.WriteFlag;
import dev.lockstep.block.file.FileDevice;
import dev.lockstep.block.file.FileOptions;
import dev.lockstep.block.graph.Gate;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.CsvSource;

/// What backups and prunes transfer where, as on S3, images have no holes and cannot be replaced. The objects are
/// files, because a server would have to answer tens of thousands of requests.
@NeedsPeers
class ObjectCostTest extends RepositoryFixture {
    private final Workload workload = new Workload(this);
    private final Storage storage = new ObjectFiles();

    private final class ObjectFiles implements Storage {
        private @Nullable Manifest stored;

        @Override
        public void lock(Repository.Access access) throws IOException {
            if (stored != null) {
                writeManifest(stored.revised());
            }
        }

        @Override
        public @Nullable Manifest readManifest() throws IOException {
            workload.readBytes.addAndGet(stored == null ? 0 : length(stored, Manifest.FILE));
            return stored;
        }

        @Override
        public void writeManifest(Manifest manifest) throws IOException {
            Path file = Files.write(tempDir.resolve(Manifest.FILE), manifest.toBytes());
            workload.writtenBytes.addAndGet(Files.size(file));
            stored = manifest;
        }

        @Override
        public List<String> names() throws IOException {
            return location().storage().names();
        }

        @Override
        public boolean replacesImages() {
            return false;
        }

        @Override
        public long length(Manifest manifest, String file) throws IOException {
            return Files.size(tempDir.resolve(file));
        }

        @Override
        public BlockDevice open(Manifest manifest, String file) throws IOException {
            return location().storage().open(manifest, file);
        }

        @Override
        public Upload create(Manifest manifest, String file, long bytesMax) throws IOException {
            FileDevice device = FileDevice.open(FileOptions.of(Files.createFile(tempDir.resolve(file))));
            Gate gate = new Gate(device);
            return new Upload() {
                @Override
                public void write(long offset, ByteBuffer chunk) throws IOException {
                    gate.grow(offset + chunk.remaining());
                    gate.write(offset, chunk, WriteFlag.NONE);
                }

                @Override
                public void finish(Manifest.Image entry) {
                    workload.writtenBytes.addAndGet(entry.bytes());
                }

                @Override
                public void close() throws IOException {
                    device.close();
                }
            };
        }

        @Override
        public List<String> cleanUp(Manifest manifest) throws IOException {
            for (String file : manifest.garbage()) {
                Files.deleteIfExists(tempDir.resolve(file));
            }
            return List.of();
        }

        @Override
        public void close() {}
    }

    @Override
    Location location() throws IOException {
        return Location.parse(tempDir.toString(), null);
    }

    @Override
    Repository open(Repository.Access access) throws IOException {
        return workload.countReads(new Repository(storage, access, key));
    }

    @ParameterizedTest
    @SoakOnly
    @CsvSource({"SCATTERED, 2, 0", "REPEATED, 7, 4"})
    void a_hundred_runs_cost_what_has_changed(Workload.Changes changes, int days, int weeksAndMonths) throws Exception {
        workload.assertBounds(32, changes, new Retention(0, 0, days, weeksAndMonths, weeksAndMonths));
        assertClean();
        workload.assertReadByQemu(tempDir, Files.writeString(tempDir.resolve("key"), "unused"));
    }
}
