class AddNote < ActiveRecord::Migration[6.1]
  disable_ddl_transaction!

  def change
    add_column :orders, :note, :text, default: "none"
    add_index :orders, :note, algorithm: :concurrently
  end
end
