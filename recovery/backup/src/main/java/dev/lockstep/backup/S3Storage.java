package dev.lockstep.backup;

import dev.lockstep.backup.s3.Bucket;
import dev.lockstep.backup.s3.ObjectReader;
import dev.lockstep.backup.s3.Payload;
import dev.lockstep.backup.s3.S3Exception;
import dev.lockstep.block.BlockDevice;
import java.io.Closeable;
import java.io.IOException;
import java.io.InterruptedIOException;
import java.util.ArrayList;
import java.util.List;
import org.jspecify.annotations.Nullable;
import org.slf4j.Logger;
import org.slf4j.LoggerFactory;

/// A repository under a prefix of an S3 bucket.
///
/// The manifest is replaced only if it still has the ETag that this writer gave it, and a new writer first rewrites
/// it. No image name is used twice, so an upload or a deletion that arrives late cannot affect a listed image.
final class S3Storage implements Storage {
    private static final Logger LOG = LoggerFactory.getLogger("lockstep.backup");

    private final Bucket bucket;
    private final String prefix;
    private final ObjectReader reader;
    private final Downloads downloads;
    private @Nullable String deletionFailure;
    private boolean keepsVersions;
    private @Nullable S3Lease lease;
    private @Nullable S3ReadLease readLease;

    /// The ETag of the manifest that this writer has stored; null before the repository exists.
    private @Nullable String etag;

    /// A manifest that was sent without a known outcome, and may still arrive.
    private @Nullable Manifest unconfirmed;

    /// @param prefix empty, or ends in a slash
    S3Storage(Bucket bucket, String prefix, Downloads downloads) {
        this.downloads = downloads;
        this.bucket = bucket;
        this.prefix = prefix;
        reader = new ObjectReader(bucket);
    }

    @Override
    public void lock(Repository.Access access) throws IOException {
        if (access == Repository.Access.READ) {
            lockForReading();
            return;
        }
        lease = new S3Lease(bucket, prefix + "lock", this);
        Bucket.Contents stored = bucket.get(prefix + Manifest.FILE);
        if (stored != null) {
            etag = stored.etag();
            writeManifest(parse(stored).revised());
        }
    }

    private void lockForReading() throws IOException {
        try {
            readLease = new S3ReadLease(bucket, prefix);
        } catch (InterruptedException _) {
            Thread.currentThread().interrupt();
            throw new InterruptedIOException("interrupted");
        } catch (InterruptedIOException e) {
            throw e;
        } catch (IOException e) {
            // Credentials that may only read must be enough for a restore.
            LOG.warn("continuing, although a prune could delete the backup that is read: {}", e.getMessage());
        }
    }

    @Override
    public Closeable hold(String file) {
        return readLease == null ? () -> {} : readLease.hold(file);
    }

    /// Throws a [RepositoryBusyException] if another writer has taken over.
    private void requireLock() throws IOException {
        confirm();
        Bucket.Stat stored = bucket.stat(prefix + Manifest.FILE);
        if (stored == null || !stored.etag().equals(etag)) {
            throw RepositoryBusyException.takenOver(this);
        }
    }

    @Override
    public @Nullable Manifest readManifest() throws IOException {
        confirm();
        Bucket.Contents stored = bucket.get(prefix + Manifest.FILE);
        return stored == null ? null : parse(stored);
    }

    private Manifest parse(Bucket.Contents stored) throws IOException {
        return Manifest.read(stored.bytes(), bucket.describe(prefix + Manifest.FILE));
    }

    @Override
    public void writeManifest(Manifest manifest) throws IOException {
        confirm();
        unconfirmed = manifest;
        confirm();
    }

    /// Sends the unconfirmed manifest, after which no earlier attempt can take effect.
    private void confirm() throws IOException {
        if (unconfirmed != null) {
            String written =
                    bucket.put(prefix + Manifest.FILE, Payload.of(unconfirmed.toBytes()), etag, unconfirmed.revision());
            unconfirmed = null;
            if (written == null) {
                throw RepositoryBusyException.takenOver(this);
            }
            etag = written;
        }
    }

    @Override
    public List<String> names() throws IOException {
        return bucket.list(prefix);
    }

    @Override
    public boolean replacesImages() {
        return false;
    }

    @Override
    public long length(Manifest manifest, String file) throws IOException {
        try (BlockDevice image = open(manifest, file)) {
            return image.size();
        }
    }

    @Override
    public BlockDevice open(Manifest manifest, String file) throws IOException {
        BlockDevice local = downloads.open(file);
        return local != null ? local : reader.open(prefix + file);
    }

    /// Reads one byte, because the storage classes that need a retrieval differ between servers.
    @Override
    public @Nullable String archived(String file) throws IOException {
        try {
            bucket.probe(prefix + file);
            return null;
        } catch (S3Exception e) {
            e.rethrowUnless(S3Exception.Kind.ARCHIVED);
            return e.getMessage();
        }
    }

    @Override
    public Downloads downloads() {
        return downloads;
    }

    @Override
    public Upload create(Manifest manifest, String file, long bytesMax) throws IOException {
        return new S3Upload(bucket, prefix + file, bytesMax, this::requireLock);
    }

    @Override
    public List<String> cleanUp(Manifest manifest) throws IOException {
        requireLock();
        List<String> needed = S3ReadLease.needed(bucket, prefix, manifest.garbage());
        List<String> remaining = new ArrayList<>(manifest.garbage());
        deletionFailure = null;
        for (String file : manifest.garbage()) {
            bucket.abortUploads(prefix + file);
            if (!needed.contains(file) && tryDelete(file)) {
                remaining.remove(file);
            }
        }
        return remaining;
    }

    private boolean tryDelete(String file) throws IOException {
        try {
            keepsVersions |= bucket.delete(prefix + file);
        } catch (S3Exception e) {
            e.rethrowUnless(S3Exception.Kind.FORBIDDEN);
            // The image of a failed backup may never have existed.
            if (bucket.stat(prefix + file) != null) {
                deletionFailure = e.getMessage();
                return false;
            }
        }
        return true;
    }

    @Override
    public @Nullable String deletionFailure() {
        return deletionFailure;
    }

    @Override
    public boolean keepsVersions() {
        return keepsVersions;
    }

    @Override
    public void close() {
        downloads.close();
        if (readLease != null) {
            readLease.narrow();
            readLease = null;
        }
        if (lease != null) {
            lease.close();
            lease = null;
        }
    }

    @Override
    public String toString() {
        return bucket.describe(prefix).replaceFirst("/$", "");
    }
}
