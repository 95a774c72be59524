package dev.lockstep.it.administration;

import dev.lockstep.block.MemoryTempDir;
import dev.lockstep.block.NeedsRoot;
import dev.lockstep.it.administration.Column.Scope;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.function.Supplier;
import org.jspecify.annotations.Nullable;
import org.junit.jupiter.api.AfterAll;
import org.junit.jupiter.api.io.TempDir;
import org.junit.jupiter.params.ParameterizedTest;
import org.junit.jupiter.params.provider.MethodSource;

/// After ordinary administration, every part is healthy and has the right data, without the operator's consent. A
/// blank replacement destroys no data. The processes run as an unprivileged user on their own ext4 drives.
///
/// A cell is named `ROW/COLUMN/SITE`, where the site is `all` or the only copy that is administered. Select cells as in
/// `-Dlockstep.cases='pair/(cp_a|blank)'`. Most continue with the installation of the one before, so repeat a failure
/// with its whole row if it passes alone. The log names each cell that does not apply, with the reason.
@NeedsRoot
class AdministrationIT {
    @TempDir
    private static Path programs;

    @TempDir(factory = MemoryTempDir.class)
    private static Path drives;

    /// The installation that the last cell has left for the next one of its row.
    private static @Nullable Row installation;

    enum Part {
        QUORUM(QuorumRow::new),
        PAIR(PairRow::new),
        MEMBERS(MembersRow::new),
        AGENT(AgentRow::new),
        HUB(HubRow::new),
        BACKUP(BackupRow::new),
        SNAPSHOT(SnapshotRow::new);

        @SuppressWarnings("ImmutableEnumChecker")
        final Supplier<Row> row;

        Part(Supplier<Row> row) {
            this.row = row;
        }
    }

    /// @param site the name of the only site that is administered, or `all`
    record Cell(Part part, Column column, String site) {
        @Override
        public String toString() {
            return "%s/%s/%s".formatted(part, column, site).toLowerCase(Locale.ROOT);
        }
    }

    /// Returns the cells that make sense, and prints the others with their reasons.
    static List<Cell> cells() {
        List<Cell> cells = new ArrayList<>();
        for (Part part : Part.values()) {
            Row row = part.row.get();
            for (Column column : Column.values()) {
                for (String site : sitesOf(column.scope, row.administeredNames())) {
                    Cell cell = new Cell(part, column, site);
                    if (row.objection(column).isEmpty()) {
                        cells.add(cell);
                    } else {
                        System.out.printf("NOT APPLICABLE %s: %s%n", cell, row.objection(column));
                    }
                }
            }
        }
        return cells;
    }

    private static List<String> sitesOf(Scope scope, List<String> names) {
        if (names.size() == 1 || scope == Scope.ALL) {
            return List.of("all");
        }
        return scope == Scope.EACH ? names : List.of("all", names.getFirst());
    }

    @ParameterizedTest(name = "{0}")
    @MethodSource("cells")
    void the_data_survives_without_consent(Cell cell) throws IOException {
        Row fresh = cell.part().row.get();
        if (installation == null
                || installation.getClass() != fresh.getClass()
                || !cell.column().sharesSetUp()) {
            tearDown();
            installation = fresh;
        }
        Row row = installation;
        boolean isReusable = false;
        try {
            if (row.sites.isEmpty()) {
                Site.shell(drives, "chmod 755 .");
                row.setUp(cell.column(), Files.createTempDirectory(drives, ""), new Programs(programs));
            }
            List<Site> sites = row.administered().stream()
                    .filter(it -> cell.site().equals("all") || cell.site().equals(it.name))
                    .toList();
            cell.column().apply(row, sites);
            row.check();
            isReusable = cell.column().sharesSetUp();
        } catch (IOException | RuntimeException | AssertionError e) {
            System.out.printf("The sites of %s: %s%n", cell, row.sites);
            throw e;
        } finally {
            if (!isReusable) {
                tearDown();
            }
        }
    }

    @AfterAll
    static void tearDown() {
        Row last = installation;
        installation = null;
        if (last != null) {
            last.close();
        }
    }
}
