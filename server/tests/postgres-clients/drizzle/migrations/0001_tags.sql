CREATE TABLE "tags" (
	"book_id" integer NOT NULL,
	"tag" text NOT NULL,
	CONSTRAINT "tags_book_id_tag_pk" PRIMARY KEY("book_id","tag")
);
--> statement-breakpoint
ALTER TABLE "authors" ALTER COLUMN "name" SET DATA TYPE varchar(50);--> statement-breakpoint
ALTER TABLE "books" ADD COLUMN "in_stock" boolean DEFAULT true NOT NULL;--> statement-breakpoint
ALTER TABLE "tags" ADD CONSTRAINT "tags_book_id_books_id_fk" FOREIGN KEY ("book_id") REFERENCES "public"."books"("id") ON DELETE no action ON UPDATE no action;