package dev.lockstep.block.graph;

/// A device that is the client of a server's export.
public interface ExportClient {
    /// Returns the server's description of the export on a current connection; empty if it has none.
    String exportDescription();

    /// Returns the export of the current or last connection. Does not block.
    ExportIdentity exportIdentity();
}
