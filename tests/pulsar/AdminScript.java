import java.util.Properties;
import org.apache.pulsar.admin.cli.PulsarAdminTool;

/** Runs each argument as a command line of pulsar-admin, in one JVM. */
public final class AdminScript extends PulsarAdminTool {
    private AdminScript() throws Exception {
        super(new Properties());
    }

    public static void main(String[] lines) throws Exception {
        for (String line : lines) {
            if (!new AdminScript().run(line.split(" "))) System.exit(1);
        }
        System.exit(0);
    }
}
