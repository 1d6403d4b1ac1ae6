# Active Record with its pool. See workload.py for the operations and the output.
require "active_record"

$stdout.sync = true
ActiveRecord::Base.establish_connection(ENV.fetch("DATABASE_URL"))
OPERATIONS = [%w[READ], %w[WRITE], %w[WRITE READ]].freeze

def operate(client, number, answers)
  ActiveRecord::Base.connection_pool.with_connection do |connection|
    key = ActiveRecord::Relation::QueryAttribute.new("key", number.to_s, ActiveRecord::Type::String.new)
    ask = lambda do |name|
      text = ENV.fetch(name).gsub("{client}", client.to_s)
      # Without prepared statements, Active Record's own queries have no parameters either.
      text, binds = connection.prepared_statements ? [text, [key]] : [text.sub("$1", "'#{number}'"), []]
      answers << connection.exec_query(text, "SQL", binds, prepare: true).rows[0][0]
    end
    names = OPERATIONS[number % 3]
    names.one? ? names.each(&ask) : connection.transaction { names.each(&ask) }
  end
end

over = false
threads = ENV.fetch("PAUSES_MS").split.each_with_index.map do |pause, client|
  Thread.new do
    (0..).each do |number|
      answers = []
      problem = ""
      begin
        operate(client, number, answers)
      rescue ActiveRecord::ActiveRecordError, PG::Error => error
        problem = "#{error.class}: #{error.message}".split.join(" ")
      end
      print "#{[client, number, answers.join(" "), problem].join("\t")}\n"
      sleep pause.to_i / 1000.0
      break if over
    end
  end
end
$stdin.read
over = true
threads.each(&:join)
