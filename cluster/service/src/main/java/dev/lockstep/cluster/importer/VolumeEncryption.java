package dev.lockstep.cluster.importer;

import static dev.lockstep.block.Units.SECTOR_BYTES;

import dev.lockstep.block.encryption.DiskEncryption;
import dev.lockstep.block.encryption.EncryptionKey;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.memory.MemoryDevice;
import dev.lockstep.cluster.access.VolumeKey;
import dev.lockstep.cluster.catalog.Names;
import dev.lockstep.cluster.keys.VolumeKeys;
import dev.lockstep.cluster.report.VolumeStatus;
import dev.lockstep.cluster.volume.VolumeCalls;
import dev.lockstep.cluster.volume.VolumeClient;
import dev.lockstep.colo.volume.ClientServer;
import dev.lockstep.nbd.NbdUri;
import dev.lockstep.nbd.client.RemoteDevice;
import dev.lockstep.nbd.client.RemoteOptions;
import java.io.IOException;

/// The commands that need the operator's passphrase. It stays in their process, and the hosts receive the [VolumeKey].
public record VolumeEncryption(VolumeClient client, EncryptionKey passphrase) {
    /// Creates an encrypted volume with a new key. It is complete only with its header and its content.
    ///
    /// @param importer writes plain text
    public VolumeStatus create(VolumeCalls.Demand volume, VolumeClient.Importer importer)
            throws IOException, InterruptedException {
        try (MemoryDevice memory = new MemoryDevice(DiskEncryption.HEADER_BYTES + SECTOR_BYTES)) {
            Gate header = new Gate(memory);
            var _ = new DiskEncryption(volume.name(), passphrase).unlock(header);
            VolumeKey key = VolumeKey.unlock(header, passphrase);
            return client.createEncrypted(volume, key.id(), stored -> {
                distribute(key);
                ImageCopy.run(header, "the LUKS header", stored, _ -> {});
                importer.write(new NbdUri(stored.address(), volume.name(), stored.tls()));
            });
        }
    }

    /// Gives the hosts the key in a volume's header. A wrong passphrase changes nothing.
    public void unlock(VolumeStatus volume) throws IOException, InterruptedException {
        try {
            if (volume.encryption() == null) {
                throw new IOException("it is not encrypted");
            }
            try (RemoteDevice stored = RemoteDevice.open(RemoteOptions.of(volume.exportWith(ClientServer.ENCRYPTED)))) {
                VolumeKey key = VolumeKey.unlock(new Gate(stored), passphrase);
                if (!key.id().equals(volume.keyId())) {
                    throw new IOException("it has the LUKS header of another volume; restore it from a backup");
                }
                distribute(key);
            }
        } catch (IOException e) {
            throw new IOException("cannot unlock %s: %s".formatted(Names.quote(volume.name()), e.getMessage()), e);
        }
    }

    private void distribute(VolumeKey key) throws IOException, InterruptedException {
        var _ = client.call(VolumeKeys.UNLOCK, new VolumeKeys.Add(key.hex()));
    }
}
