package dev.lockstep.image;

import static java.util.Objects.requireNonNullElse;

import dev.lockstep.block.open.ImageName;
import dev.lockstep.block.open.OptionReader;
import dev.lockstep.block.overlay.DataDevice;
import dev.lockstep.block.overlay.DurableStore;
import dev.lockstep.block.overlay.MapHeader;
import java.io.IOException;
import java.nio.file.Path;

/// An image of the `overlay` format to create: a map file and a data file.
record NewOverlay(MapHeader header) implements NewImage {
    static final String HELP = """
          backing_file=<str>     - File name of the backing image (required)
          backing_fmt=<str>      - Format of the backing image
          cluster_size=<size>    - A power of two from 4k to 256k; 64k by default
          data_file=<str>        - Data file, block device or NBD URI; FILE.data by default
          size=<size>            - Virtual disk size; that of the backing image by default
        """;

    private static final int CLUSTER_SIZE_DEFAULT = 64 << 10;

    static NewOverlay read(OptionReader options, Context below) throws IOException {
        String backing = options.textOrNull("backing_file");
        String format = options.textOrNull("backing_fmt");
        long clusterBytes = options.bytes("cluster_size", CLUSTER_SIZE_DEFAULT);
        String dataFile = options.textOrNull("data_file");
        long size = options.bytes("size", -1);
        options.finish();
        if (backing == null) {
            throw options.invalid("an overlay needs a backing file; specify it with -b");
        }
        long bytes = below.length(options, size, backing, format);
        return new NewOverlay(MapHeader.create(
                bytes,
                (int) Math.min(clusterBytes, Integer.MAX_VALUE),
                backing,
                requireNonNullElse(format, ""),
                dataFile == null ? besides(below.file()) : dataFile));
    }

    private static String besides(String file) {
        return Path.of(file).getFileName() + ".data";
    }

    @Override
    public String backingFile() {
        return header.backingFile();
    }

    @Override
    public String dataFile(String file) {
        return ImageName.relativeTo(file, header.dataFile());
    }

    @Override
    public String announcement(String file) {
        String format = header.backingFormat();
        return "Formatting '%s', fmt=overlay cluster_size=%d size=%d backing_file=%s%s data_file=%s"
                .formatted(
                        file,
                        header.clusterBytes(),
                        header.size(),
                        header.backingFile(),
                        format.isEmpty() ? "" : " backing_fmt=" + format,
                        header.dataFile());
    }

    @Override
    public void write(ImageFiles files) throws IOException {
        MapHeader.Name device = DataDevice.identify(ImageName.relativeTo(files.filename(), header.dataFile()));
        files.make(header.dataFile(), data -> DurableStore.create(files.file(), data, header.withName(device)));
    }
}
