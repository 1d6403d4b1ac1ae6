import java.sql.DriverManager;
import java.sql.SQLException;
import java.util.Scanner;
import java.util.StringJoiner;
import org.postgresql.PGConnection;

/** Answer each line of the input with one line. It is SQL, or "poll" for getNotifications(), or "wait" for its blocking form. */
public class Listener {
    public static void main(String[] arguments) throws SQLException {
        var connection = DriverManager.getConnection(System.getenv("DATABASE_URL"));
        var driver = connection.unwrap(PGConnection.class);
        for (var lines = new Scanner(System.in); lines.hasNextLine();) {
            var line = lines.nextLine();
            var payloads = new StringJoiner(" ");
            try (var statement = connection.createStatement()) {
                if (line.equals("poll") || line.equals("wait")) {
                    var found = line.equals("poll") ? driver.getNotifications() : driver.getNotifications(0);
                    for (int i = 0; found != null && i < found.length; i++) {
                        payloads.add(found[i].getParameter());
                    }
                } else {
                    statement.execute(line);
                }
                System.out.println(payloads);
            } catch (SQLException error) {
                System.out.println("error " + error.getSQLState() + " " + error.getMessage().replace('\n', ' '));
            }
        }
    }
}
