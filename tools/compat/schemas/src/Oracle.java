import java.io.BufferedReader;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.Base64;
import org.apache.avro.AvroRuntimeException;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;
import org.apache.avro.generic.GenericDatumWriter;
import org.apache.avro.io.Encoder;
import org.apache.avro.io.EncoderFactory;
import org.apache.avro.util.RandomData;

/** For each line READER, WRITER, prints the verdict, the writer's text, and a record as JSON and in binary. Fields are separated by tabs. */
public class Oracle {
    public static void main(String[] arguments) throws IOException {
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line; (line = input.readLine()) != null; ) {
            String[] texts = line.split("\t");
            Schema writer = new Schema.Parser().parse(texts[1]);
            Object datum = new RandomData(writer, 1, line.hashCode()).iterator().next();
            System.out.println(String.join("\t", verdict(texts[0], writer), writer.toString(), encode(writer, datum, true), encode(writer, datum, false)));
        }
    }

    static String verdict(String reader, Schema writer) {
        try {
            return SchemaCompatibility.checkReaderWriterCompatibility(new Schema.Parser().parse(reader), writer).getType().name();
        } catch (AvroRuntimeException error) {
            return "INVALID";
        } catch (RuntimeException error) {
            if (!error.getMessage().contains("matches multiple fields")) throw error;
            return "INCOMPATIBLE";
        }
    }

    static String encode(Schema schema, Object datum, boolean isJson) throws IOException {
        var bytes = new ByteArrayOutputStream();
        Encoder encoder = isJson ? EncoderFactory.get().jsonEncoder(schema, bytes) : EncoderFactory.get().binaryEncoder(bytes, null);
        new GenericDatumWriter<Object>(schema).write(datum, encoder);
        encoder.flush();
        return Base64.getEncoder().encodeToString(bytes.toByteArray());
    }
}
