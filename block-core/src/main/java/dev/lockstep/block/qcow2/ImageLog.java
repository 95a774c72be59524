package dev.lockstep.block.qcow2;

import dev.lockstep.block.BlockException;
import dev.lockstep.block.format.HostFile;
import dev.lockstep.block.format.MappingLog;
import dev.lockstep.block.graph.Gate;
import dev.lockstep.block.qcow2.layout.Header;
import dev.lockstep.block.qcow2.table.LogReplay;
import dev.lockstep.block.qcow2.table.Tables;
import java.util.List;
import java.util.Objects;
import org.jspecify.annotations.Nullable;

/// Loads the tables of an image together with its [MappingLog], and keeps the log's token in the header.
final class ImageLog implements MappingLog.Owner {
    private final HostFile file;
    private final @Nullable Gate dataFile;
    private final Qcow2Options options;
    private final boolean readOnly;
    private final int token;
    private @Nullable Tables tables;

    private ImageLog(HostFile file, @Nullable Gate dataFile, Qcow2Options options, boolean readOnly, int token) {
        this.file = file;
        this.dataFile = dataFile;
        this.options = options;
        this.readOnly = readOnly;
        this.token = token;
    }

    /// Returns the tables with all writes of a killed process. A writable image is repaired if it is dirty.
    static Tables load(HostFile file, @Nullable Gate dataFile, Qcow2Options options, boolean readOnly)
            throws BlockException {
        Header header = Parts.header(file);
        ImageLog log = new ImageLog(
                file, dataFile, options, readOnly, header.features().logToken());
        file.log().open(log, readOnly);
        return log.tables != null ? log.tables : log.load(header, 0);
    }

    private Tables load(Header found, long firstSafeCluster) throws BlockException {
        Header header = readOnly ? found : Parts.soundHeader(file, found, firstSafeCluster);
        long[] l1 = file.readTable("L1 table", header.l1Offset(), header.l1Entries());
        tables = Parts.tables(file, header, l1, dataFile, options);
        return tables;
    }

    @Override
    public boolean replay(List<MappingLog.Change> changes) throws BlockException {
        Header header = Parts.header(file);
        LogReplay replay = new LogReplay(header, file.size(), changes);
        if (replay.isValid() && readOnly) {
            replay.show(load(header, 0));
        } else if (replay.isValid()) {
            replay.store(load(header, replay.firstSafeCluster()));
        }
        return replay.isValid();
    }

    @Override
    public int token() {
        return token;
    }

    @Override
    public boolean canStoreToken() {
        return Objects.requireNonNull(tables).header().current().version() >= 3;
    }

    @Override
    public void storeToken(int value) throws BlockException {
        Objects.requireNonNull(tables)
                .header()
                .update(it -> it.with(it.features().withLogToken(value)));
    }

    @Override
    public @Nullable Gate dataFile() {
        return dataFile;
    }
}
