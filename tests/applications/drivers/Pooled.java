import com.zaxxer.hikari.HikariDataSource;
import java.io.IOException;
import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.SQLException;
import java.util.ArrayList;
import java.util.concurrent.locks.LockSupport;

/** PgJDBC with HikariCP, or with the argument "plain" without a pool. See workload.py for the operations and the output. */
public class Pooled {
    static final HikariDataSource pool = new HikariDataSource();
    static final ThreadLocal<Connection> own = new ThreadLocal<>();
    static boolean isPlain;
    static volatile boolean over;

    public static void main(String[] arguments) throws IOException {
        pool.setJdbcUrl(System.getenv("DATABASE_URL"));
        isPlain = arguments.length > 0;
        var pauses = System.getenv("PAUSES_MS").split(" ");
        for (int i = 0; i < pauses.length; i++) {
            int client = i;
            new Thread(() -> {
                for (int number = 0; !over; number++) {
                    operate(client, number);
                    LockSupport.parkNanos(Long.parseLong(pauses[client]) * 1_000_000);
                }
            }).start();
        }
        System.in.readAllBytes();
        over = true;
    }

    static void operate(int client, int number) {
        var answers = new ArrayList<String>();
        var problem = "";
        try (var borrowed = isPlain ? null : pool.getConnection()) {
            var connection = isPlain ? ownConnection() : borrowed;
            if (number % 3 < 2) {
                answers.add(ask(connection, number % 3 == 0 ? "READ" : "WRITE", client, number));
            } else {
                connection.setAutoCommit(false);
                answers.add(ask(connection, "WRITE", client, number));
                answers.add(ask(connection, "READ", client, number));
                connection.commit();
            }
        } catch (SQLException error) {
            problem = error.getSQLState() + " " + error.getMessage().replace('\n', ' ');
        }
        System.out.println(client + "\t" + number + "\t" + String.join(" ", answers) + "\t" + problem);
    }

    static Connection ownConnection() throws SQLException {
        if (own.get() == null || own.get().isClosed()) {
            own.set(DriverManager.getConnection(System.getenv("DATABASE_URL")));
        }
        var connection = own.get();
        if (!connection.getAutoCommit()) {
            connection.rollback();
            connection.setAutoCommit(true);
        }
        return connection;
    }

    static String ask(Connection connection, String name, int client, int number) throws SQLException {
        try (var statement = connection.prepareStatement(System.getenv(name).replace("{client}", "" + client))) {
            statement.setString(1, "" + number);
            var rows = statement.executeQuery();
            rows.next();
            if (statement.getWarnings() != null) {
                throw statement.getWarnings();
            }
            return rows.getString(1);
        }
    }
}
